import java.util.TreeSet;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.coordinator.group.GroupConfig;
import org.apache.kafka.server.config.QuotaConfig;
import org.apache.kafka.storage.internals.log.LogConfig;

/**
 * Prints all settings of Apache Kafka, a line each, with tabs between the fields: whose setting it is, its name, its
 * type, whether it is internal, the values that its validator allows, and its default if it has one.
 */
public class SettingNames {
    public static void main(String[] arguments) {
        print("broker", KafkaConfig.configDef());
        print("topic", LogConfig.configDefCopy());
        print("group", GroupConfig.CONFIG_DEF);
        print("throttle", QuotaConfig.brokerQuotaConfigs());
        print("quota", QuotaConfig.userAndClientQuotaConfigs());
        print("quota", QuotaConfig.ipConfigs());
    }

    private static void print(String owner, ConfigDef definition) {
        for (String name : new TreeSet<>(definition.names())) {
            ConfigDef.ConfigKey key = definition.configKeys().get(name);
            String allowed = key.validator == null ? "" : key.validator.toString();
            String line = String.join("\t", owner, name, key.type.name(), String.valueOf(key.internalConfig), allowed);
            String text = key.hasDefault() ? ConfigDef.convertToString(key.defaultValue, key.type) : null;
            System.out.println(text == null ? line : line + "\t" + text);
        }
    }
}
