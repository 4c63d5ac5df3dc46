// A converter of Kafka Connect that writes Avro as Confluent's does, which Maven Central does not have.
//
// Apicurio's own converter speaks only the API of its own registry. So this one takes Apicurio's mapping of schemas and
// values, registers each schema with Confluent's API, and puts a zero and the schema's id before the data.

import com.fasterxml.jackson.databind.ObjectMapper;
import io.apicurio.registry.utils.converter.avro.AvroData;
import java.io.ByteArrayOutputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.net.HttpURLConnection;
import java.net.URI;
import java.util.HashMap;
import java.util.Map;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.Encoder;
import org.apache.avro.io.EncoderFactory;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.errors.DataException;
import org.apache.kafka.connect.storage.Converter;

public class RegistryAvroConverter implements Converter {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final int CACHED_SCHEMAS_MAX = 100;

    private final AvroData mapping = new AvroData(CACHED_SCHEMAS_MAX);
    private final Map<String, Integer> schemaIds = new HashMap<>();
    private String registryUrl;
    private String subjectSuffix;

    @Override
    public void configure(Map<String, ?> settings, boolean isKey) {
        registryUrl = (String) settings.get("schema.registry.url");
        subjectSuffix = isKey ? "-key" : "-value";
    }

    @Override
    public byte[] fromConnectData(String topic, Schema schema, Object value) {
        if (value == null) {
            return null;
        }
        org.apache.avro.Schema avroSchema = mapping.fromConnectSchema(schema);
        ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        try (DataOutputStream output = new DataOutputStream(bytes)) {
            output.writeByte(0);
            output.writeInt(schemaId(topic + subjectSuffix, avroSchema.toString()));
            Encoder encoder = EncoderFactory.get().directBinaryEncoder(output, null);
            new GenericDatumWriter<Object>(avroSchema).write(mapping.fromConnectData(schema, value), encoder);
        } catch (IOException error) {
            throw new DataException(error);
        }
        return bytes.toByteArray();
    }

    @Override
    public SchemaAndValue toConnectData(String topic, byte[] value) {
        throw new UnsupportedOperationException("this converter only writes");
    }

    private int schemaId(String subject, String schemaText) throws IOException {
        String cacheKey = subject + " " + schemaText;
        if (!schemaIds.containsKey(cacheKey)) {
            schemaIds.put(cacheKey, register(subject, schemaText));
        }
        return schemaIds.get(cacheKey);
    }

    private int register(String subject, String schemaText) throws IOException {
        URI address = URI.create(registryUrl + "/subjects/" + subject + "/versions");
        HttpURLConnection request = (HttpURLConnection) address.toURL().openConnection();
        request.setRequestProperty("Content-Type", "application/vnd.schemaregistry.v1+json");
        request.setDoOutput(true);
        JSON.writeValue(request.getOutputStream(), Map.of("schema", schemaText));
        if (request.getResponseCode() != HttpURLConnection.HTTP_OK) {
            throw new IOException("the registry refuses " + subject + ": " + JSON.readTree(request.getErrorStream()));
        }
        return JSON.readTree(request.getInputStream()).get("id").asInt();
    }
}
