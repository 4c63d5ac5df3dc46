package klamm;

import java.io.DataInputStream;
import java.io.IOException;
import java.net.Socket;
import java.nio.ByteBuffer;
import org.apache.kafka.common.requests.AbstractRequest;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.RequestHeader;

/** Sends single requests. An admin client would choose the broker itself, and Kafka's tests would notice its thread. */
final class Wire {
    @SuppressWarnings("unchecked")
    static <T extends AbstractResponse> T exchange(Socket socket, AbstractRequest request) throws IOException {
        var header = new RequestHeader(request.apiKey(), request.version(), "harness", 0);
        ByteBuffer body = request.serializeWithHeader(header);
        ByteBuffer frame = ByteBuffer.allocate(Integer.BYTES + body.remaining()).putInt(body.remaining()).put(body);
        socket.getOutputStream().write(frame.array());
        var input = new DataInputStream(socket.getInputStream());
        byte[] response = input.readNBytes(input.readInt());
        return (T) AbstractResponse.parseResponse(ByteBuffer.wrap(response), header);
    }
}
