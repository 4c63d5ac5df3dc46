#!/usr/bin/env bash
# Debezium 3.7.1.Final (Maven Central) turns an interval of PostgreSQL into microseconds with MicroDuration, which adds
# up the seconds as a double and then cuts off the fraction. So some intervals arrive one microsecond short, although
# PostgreSQL stores them in whole microseconds. This tries each interval of whole milliseconds below a minute.
#
# It needs Java 17 and Maven.
#
# Seen: 747 of 60000 are a microsecond short, 0 differ otherwise
# Exit code 1 if the version with this pin behaves differently.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

for artifact in io.debezium:debezium-connector-common:3.7.1.Final org.apache.kafka:connect-api:4.4.0; do
  mvn -q -B org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy -Dartifact=$artifact -DoutputDirectory=jars \
    > maven.log || { cat maven.log; exit 2; }
done

cat > Intervals.java <<'PROGRAM'
import io.debezium.time.MicroDuration;

public class Intervals {
    public static void main(String[] arguments) {
        int shortCount = 0;
        int otherCount = 0;
        for (int millis = 0; millis < 60_000; millis++) {
            long exact = 1000L * millis;
            long sent = MicroDuration.durationMicros(0, 0, 0, 0, 0, millis / 1000.0, MicroDuration.DAYS_PER_MONTH_AVG);
            if (sent == exact - 1) shortCount++;
            else if (sent != exact) otherCount++;
        }
        System.out.println(shortCount + " of 60000 are a microsecond short, " + otherCount + " differ otherwise");
    }
}
PROGRAM
seen=$(java -cp 'jars/*' Intervals.java)
echo "$seen"
[ "$seen" = "747 of 60000 are a microsecond short, 0 differ otherwise" ]
