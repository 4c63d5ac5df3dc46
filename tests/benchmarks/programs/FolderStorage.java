import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.nio.channels.Channels;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.server.log.remote.storage.LogSegmentData;
import org.apache.kafka.server.log.remote.storage.RemoteLogSegmentMetadata;
import org.apache.kafka.server.log.remote.storage.RemoteResourceNotFoundException;
import org.apache.kafka.server.log.remote.storage.RemoteStorageException;
import org.apache.kafka.server.log.remote.storage.RemoteStorageManager;

/**
 * Tiered storage for Apache Kafka, which ships no plug-in of its own. It keeps the files in `rsm.config.folder`, and
 * each call first waits for `rsm.config.delay.ms`. It has no cache, and does not read ahead.
 */
public class FolderStorage implements RemoteStorageManager {
    private static final String LOG = "LOG";

    private interface Call<T> {
        T run() throws IOException;
    }

    private Path folder;
    private long delayMs;

    @Override
    public void configure(Map<String, ?> settings) {
        folder = Path.of(settings.get("folder").toString());
        delayMs = Long.parseLong(settings.get("delay.ms").toString());
    }

    @Override
    public Optional<RemoteLogSegmentMetadata.CustomMetadata> copyLogSegmentData(
            RemoteLogSegmentMetadata segment, LogSegmentData data) throws RemoteStorageException {
        return delayed(() -> {
            Files.copy(data.logSegment(), file(segment, LOG));
            Files.copy(data.offsetIndex(), file(segment, IndexType.OFFSET));
            Files.copy(data.timeIndex(), file(segment, IndexType.TIMESTAMP));
            Files.copy(data.producerSnapshotIndex(), file(segment, IndexType.PRODUCER_SNAPSHOT));
            if (data.transactionIndex().isPresent()) {
                Files.copy(data.transactionIndex().get(), file(segment, IndexType.TRANSACTION));
            }
            byte[] epochs = new byte[data.leaderEpochIndex().remaining()];
            data.leaderEpochIndex().duplicate().get(epochs);
            Files.write(file(segment, IndexType.LEADER_EPOCH), epochs);
            return Optional.empty();
        });
    }

    @Override
    public InputStream fetchLogSegment(RemoteLogSegmentMetadata segment, int start) throws RemoteStorageException {
        return delayed(() -> Channels.newInputStream(FileChannel.open(file(segment, LOG)).position(start)));
    }

    @Override
    public InputStream fetchLogSegment(RemoteLogSegmentMetadata segment, int start, int last)
            throws RemoteStorageException {
        try (InputStream rest = fetchLogSegment(segment, start)) {
            return new ByteArrayInputStream(rest.readNBytes(last - start + 1));
        } catch (IOException error) {
            throw new RemoteStorageException(error);
        }
    }

    @Override
    public InputStream fetchIndex(RemoteLogSegmentMetadata segment, IndexType type) throws RemoteStorageException {
        if (!Files.exists(file(segment, type))) {
            throw new RemoteResourceNotFoundException("the segment has no index " + type);
        }
        return delayed(() -> Files.newInputStream(file(segment, type)));
    }

    @Override
    public void deleteLogSegmentData(RemoteLogSegmentMetadata segment) throws RemoteStorageException {
        delayed(() -> {
            for (IndexType type : IndexType.values()) {
                Files.deleteIfExists(file(segment, type));
            }
            return Files.deleteIfExists(file(segment, LOG));
        });
    }

    @Override
    public void close() {}

    private Path file(RemoteLogSegmentMetadata segment, Object kind) {
        return folder.resolve(segment.remoteLogSegmentId().id() + "." + kind);
    }

    private <T> T delayed(Call<T> call) throws RemoteStorageException {
        try {
            Thread.sleep(delayMs);
            return call.run();
        } catch (IOException | InterruptedException error) {
            throw new RemoteStorageException(error);
        }
    }
}
