import java.time.Duration;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.Utils;

/** For each properties file, prints the value written to and read from the topic named like its group, or the error. */
public class Logins {
    public static void main(String[] files) throws Exception {
        for (String file : files) System.out.println(roundTrip(Utils.loadProps(file)));
    }

    static String roundTrip(Properties settings) throws InterruptedException {
        String topic = settings.getProperty("group.id");
        settings.put("auto.offset.reset", "earliest");
        settings.put("fetch.max.wait.ms", "50");
        settings.put("enable.idempotence", "false"); // so that a refusal always arrives through the future
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>(topic, "hello")).get();
        } catch (ExecutionException error) {
            return error.getCause().toString();
        }
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            return consumer.poll(Duration.ofMinutes(1)).iterator().next().value();
        }
    }
}
