package klamm;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import org.apache.kafka.common.message.SaslAuthenticateRequestData;
import org.apache.kafka.common.message.SaslHandshakeRequestData;
import org.apache.kafka.common.requests.SaslAuthenticateRequest;
import org.apache.kafka.common.requests.SaslHandshakeRequest;

/**
 * Logs each connection in as one user, and then passes its bytes on unchanged.
 *
 * <p>Kafka's tests of ACLs connect without a login, and plug a class into the broker that gives each listener a
 * principal. Klamm runs no such class, so the same principal comes from a login with PLAIN.
 */
final class LoginProxy implements AutoCloseable {
    private static final String PASSWORD = "secret";

    private final ServerSocket listener;
    private final String user;
    private final int brokerPort;

    LoginProxy(String user, int brokerPort) {
        this.user = user;
        this.brokerPort = brokerPort;
        try {
            listener = new ServerSocket(0, 0, InetAddress.getLoopbackAddress());
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
        inBackground(() -> {
            while (true) {
                Socket client = listener.accept();
                inBackground(() -> serve(client));
            }
        });
    }

    int port() {
        return listener.getLocalPort();
    }

    /** Returns the login configuration of the broker's listener. */
    String jaasConfig() {
        return "org.apache.kafka.common.security.plain.PlainLoginModule required user_%s=\"%s\";".formatted(user, PASSWORD);
    }

    @Override
    public void close() {
        try {
            listener.close();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private void serve(Socket client) throws IOException {
        try (client; var broker = new Socket(InetAddress.getLoopbackAddress(), brokerPort)) {
            byte[] login = ("\0" + user + "\0" + PASSWORD).getBytes(StandardCharsets.UTF_8);
            Wire.exchange(broker, new SaslHandshakeRequest.Builder(new SaslHandshakeRequestData().setMechanism("PLAIN")).build());
            Wire.exchange(broker, new SaslAuthenticateRequest.Builder(new SaslAuthenticateRequestData().setAuthBytes(login)).build());
            inBackground(() -> copy(broker, client));
            copy(client, broker);
        }
    }

    private static void copy(Socket source, Socket target) throws IOException {
        try (source; target) {
            target.setTcpNoDelay(true);
            source.getInputStream().transferTo(target.getOutputStream());
        }
    }

    private interface Transfer {
        void run() throws IOException;
    }

    private static void inBackground(Transfer transfer) {
        var thread = new Thread(() -> {
            try {
                transfer.run();
            } catch (IOException closed) {
                // A closed socket is how every transfer ends.
            }
        }, "login-proxy");
        thread.setDaemon(true);
        thread.start();
    }
}
