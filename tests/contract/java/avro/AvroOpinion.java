import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.ByteArrayOutputStream;
import java.io.File;
import java.util.HexFormat;
import org.apache.avro.NameValidator;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.DecoderFactory;
import org.apache.avro.io.EncoderFactory;

/** For each case in a JSON file: the reader's text, the verdict with its kinds, and the records as the reader would write them. */
public class AvroOpinion {
  public static void main(String[] files) throws Exception {
    ObjectMapper json = new ObjectMapper();
    ArrayNode opinions = json.createArrayNode();
    for (JsonNode each : json.readTree(new File(files[0]))) {
      ObjectNode opinion = opinions.addObject();
      try {
        judge(each, opinion);
      } catch (RuntimeException | java.io.IOException | StackOverflowError error) {
        opinion.put("error", error.toString());
      }
    }
    json.writeValue(new File(files[1]), opinions);
  }

  static void judge(JsonNode each, ObjectNode opinion) throws java.io.IOException {
    Schema reader = new Schema.Parser(NameValidator.STRICT_VALIDATOR).parse(each.get("reader").asText());
    opinion.put("text", reader.toString());
    Schema writer = new Schema.Parser(NameValidator.STRICT_VALIDATOR).parse(each.get("writer").asText());
    var compatibility = SchemaCompatibility.checkReaderWriterCompatibility(reader, writer);
    opinion.put("verdict", compatibility.getType().name());
    ArrayNode kinds = opinion.putArray("kinds");
    compatibility.getResult().getIncompatibilities().forEach(found -> kinds.add(found.getType().name()));
    ArrayNode records = opinion.putArray("records");
    for (JsonNode record : each.get("records")) {
      byte[] data = HexFormat.of().parseHex(record.asText());
      Object value = new GenericDatumReader<>(writer, reader).read(null, DecoderFactory.get().binaryDecoder(data, null));
      ByteArrayOutputStream again = new ByteArrayOutputStream();
      new GenericDatumWriter<>(reader).write(value, EncoderFactory.get().directBinaryEncoder(again, null));
      records.add(HexFormat.of().formatHex(again.toByteArray()));
    }
  }
}
