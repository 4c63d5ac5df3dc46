package klamm;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.FileReader;
import java.io.IOException;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.util.Map;

/** Calls the methods of `Session` in contract/kafka_tests/session.py. A call and its response are a line of JSON each. */
final class Driver {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final OutputStream CALLS = new FileOutputStream(FileDescriptor.out);
    private static final BufferedReader RESPONSES = new BufferedReader(new FileReader(FileDescriptor.in));

    static synchronized JsonNode call(String method, Map<String, ?> arguments) {
        try {
            String call = JSON.writeValueAsString(Map.of("method", method, "arguments", arguments));
            CALLS.write((call + "\n").getBytes(StandardCharsets.UTF_8));
            String line = RESPONSES.readLine();
            if (line == null) {
                Runtime.getRuntime().halt(1); // the Python program has ended
            }
            JsonNode response = JSON.readTree(line);
            if (response.has("error")) {
                throw new IllegalStateException(response.get("error").asText());
            }
            return response.get("result");
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
