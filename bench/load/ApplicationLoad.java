import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Scanner;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The application load from the Java client. external.go starts this program, and describes its arguments and input. */
public final class ApplicationLoad {
    static final Duration ARRIVAL_TIMEOUT = Duration.ofSeconds(20);
    static final List<KafkaProducer<String, byte[]>> producers = new ArrayList<>();
    static final List<Long> latenciesNs = Collections.synchronizedList(new ArrayList<>());
    static volatile long startNs;
    static volatile boolean isClosed;

    public static void main(String[] args) throws InterruptedException {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> check(error));
        String bootstrap = args[0], topic = args[1];
        int producerCount = Integer.parseInt(args[2]), consumerCount = Integer.parseInt(args[3]);
        int rate = Integer.parseInt(args[4]), valueBytes = Integer.parseInt(args[5]);
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", bootstrap, "enable.idempotence", true, "linger.ms", args[6], "batch.size", args[7]);
        for (int i = 0; i < producerCount; i++) {
            producers.add(new KafkaProducer<>(settings, new StringSerializer(), new ByteArraySerializer()));
        }
        for (int i = 0; i < consumerCount; i++) {
            new Thread(() -> consume(bootstrap, topic)).start();
        }
        for (var input = new Scanner(System.in); input.hasNext(); ) {
            String line = input.next();
            if (line.equals("latencies")) {
                var arrived = List.copyOf(latenciesNs);
                System.out.println(arrived.size());
                System.out.println(arrived.stream().map(String::valueOf).collect(Collectors.joining(" ")));
            } else {
                int sent = send(topic, rate, valueBytes, Double.parseDouble(line));
                awaitArrival(sent);
                System.out.println(sent);
            }
        }
        isClosed = true;
        producers.forEach(KafkaProducer::close);
    }

    static void consume(String bootstrap, String topic) {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", bootstrap,
            "group.id", "readers-of-" + topic,
            "auto.offset.reset", "earliest",
            "heartbeat.interval.ms", 500);
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (!isClosed) {
                var records = consumer.poll(Duration.ofMillis(500));
                long nowNs = System.nanoTime();
                for (var record : records) {
                    long dueNs = ByteBuffer.wrap(record.value()).getLong();
                    if (dueNs >= startNs) {
                        latenciesNs.add(nowNs - dueNs);
                    }
                }
            }
        }
    }

    /** Hands the records that are due in each millisecond to the producers in turn, and returns their number. */
    static int send(String topic, int rate, int valueBytes, double seconds) {
        var random = new Random();
        var value = new byte[valueBytes];
        random.nextBytes(value);
        startNs = System.nanoTime();
        latenciesNs.clear();
        int sent = 0;
        for (long tick = 0; System.nanoTime() - startNs < seconds * 1e9; tick++) {
            long dueNs = startNs + tick * 1_000_000;
            while (System.nanoTime() < dueNs) {
                LockSupport.parkNanos(dueNs - System.nanoTime());
            }
            ByteBuffer.wrap(value).putLong(dueNs); // a producer copies the value before send returns
            for (; sent < rate * (tick + 1) / 1000; sent++) {
                var record = new ProducerRecord<>(topic, "user-" + random.nextInt(1_000_000), value);
                producers.get(sent % producers.size()).send(record, (metadata, error) -> check(error));
            }
        }
        return sent;
    }

    static void awaitArrival(int sent) throws InterruptedException {
        producers.forEach(KafkaProducer::flush);
        long deadlineNs = System.nanoTime() + ARRIVAL_TIMEOUT.toNanos();
        while (latenciesNs.size() < sent && System.nanoTime() < deadlineNs) {
            Thread.sleep(2);
        }
    }

    /** Ends the program on any error, because a disturbed load measures nothing. */
    static void check(Throwable error) {
        if (error != null) {
            error.printStackTrace();
            System.exit(1);
        }
    }
}
