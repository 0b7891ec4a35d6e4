package rafka.internal;

import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import rafka.RafkaException;
import rafka.RafkaException.Code;
import rafka.StoredRecord;

/** The queue between the loop and the thread that polls a reader. The connections' credit bounds it. */
public final class Feed {
    /** The credit of a connection: so many small records, or KiB. */
    public static final int WINDOW = 2048;

    /** A record, and the IDLE that has pushed it. */
    public static final class Pushed {
        final Connection.Request idle;
        private final StoredRecord record;
        private final int deliveries;

        Pushed(StoredRecord record, int deliveries, Connection.Request idle) {
            this.record = record;
            this.deliveries = deliveries;
            this.idle = idle;
        }

        public StoredRecord record() {
            return record;
        }

        public int deliveries() {
            return deliveries;
        }
    }

    private final Cluster cluster;
    /** Each entry runs on the polling thread when its turn comes, and gives a record or null. */
    private final BlockingQueue<Supplier<Pushed>> entries = new LinkedBlockingQueue<>();

    private volatile RafkaException failure;

    public Feed(Cluster cluster) {
        this.cluster = cluster;
        cluster.adopt(this, this::close);
    }

    void add(Supplier<Pushed> entry) {
        entries.add(entry);
    }

    /** Runs work on the loop once all that is queued now has been taken. */
    void afterwards(Runnable work) {
        add(() -> {
            cluster.loop().execute(work);
            return null;
        });
    }

    /** Tells the user of an error unless it is moot by then. After a timeout the work goes on; all else is final. */
    void report(RafkaException error, Supplier<Boolean> isMoot, Runnable retry) {
        add(() -> {
            if (isMoot.get()) {
                return null;
            }
            if (error.code() == Code.TIMEOUT) {
                cluster.loop().execute(retry);
            } else {
                failure = error;
            }
            throw new RafkaException(error.code(), error.getMessage(), error.getCause());
        });
    }

    public Optional<Pushed> poll(Duration wait) {
        long began = System.nanoTime();
        long patience = Math.max(0, TimeUnit.NANOSECONDS.convert(wait));
        try {
            while (failure == null) {
                Supplier<Pushed> entry = entries.poll(patience - (System.nanoTime() - began), TimeUnit.NANOSECONDS);
                Pushed pushed = entry == null ? null : entry.get();
                if (entry == null || pushed != null) {
                    return Optional.ofNullable(pushed);
                }
            }
        } catch (InterruptedException error) {
            throw Loop.interrupted(error);
        }
        throw new RafkaException(failure.code(), failure.getMessage(), failure.getCause());
    }

    public void close() {
        cluster.disown(this);
        failure = Loop.closed();
        entries.clear();
        add(() -> null);
    }
}
