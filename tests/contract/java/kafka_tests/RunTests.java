package klamm;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.PrintStream;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.util.Map;
import java.util.regex.Pattern;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.UniqueId;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.Launcher;
import org.junit.platform.launcher.LauncherDiscoveryRequest;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/** Runs the classes of Kafka's tests that the Python program names, and reports each result to it. */
public final class RunTests implements TestExecutionListener {
    private static final Pattern CLIENT_THREAD = Pattern.compile("kafka-|consumer_background_thread");

    public static void main(String[] arguments) throws IOException {
        // The real input and output belong to Driver.
        System.setIn(InputStream.nullInputStream());
        Launcher launcher = LauncherFactory.create();
        // A failed test can leave a client running, which would fail the next class. That one then gets a new JVM.
        while (!hasClientThread()) {
            JsonNode next = Driver.call("begin_class", Map.of());
            if (next.isNull()) {
                break;
            }
            var log = new PrintStream(new FileOutputStream(next.get("log").asText(), true), true);
            System.setOut(log);
            System.setErr(log);
            launcher.execute(request(next.get("name").asText()), new RunTests());
            Driver.call("end_class", Map.of());
        }
        Runtime.getRuntime().halt(0);
    }

    private static LauncherDiscoveryRequest request(String className) {
        return LauncherDiscoveryRequestBuilder.request()
            .selectors(DiscoverySelectors.selectClass(className))
            .configurationParameter("junit.jupiter.extensions.autodetection.enabled", "true")
            .configurationParameter("junit.jupiter.execution.timeout.default", "5 m")
            .build();
    }

    private static boolean hasClientThread() {
        return Thread.getAllStackTraces().keySet().stream().anyMatch(thread -> CLIENT_THREAD.matcher(thread.getName()).lookingAt());
    }

    @Override
    public void executionStarted(TestIdentifier test) {
        if (test.isTest()) {
            System.err.println("=== " + name(test) + ": " + test.getDisplayName());
            Driver.call("begin_test", Map.of());
        }
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        var trace = new StringWriter();
        result.getThrowable().ifPresent(error -> error.printStackTrace(new PrintWriter(trace)));
        System.err.print(trace);
        // A container is reported if it fails, because its tests may then not have run.
        if (test.isTest() || result.getThrowable().isPresent()) {
            Driver.call("end_test", Map.of("name", name(test), "failure", trace.toString()));
        }
    }

    /** Returns "testJoin", or "testJoin[2]" for the second case of a method that has parameters or several clusters. */
    private static String name(TestIdentifier test) {
        if (!(test.getSource().orElse(null) instanceof MethodSource method)) {
            return "class";
        }
        UniqueId.Segment last = test.getUniqueIdObject().getLastSegment();
        boolean isCase = last.getType().equals("test-template-invocation");
        return method.getMethodName() + (isCase ? "[" + last.getValue().substring(1) + "]" : "");
    }
}
