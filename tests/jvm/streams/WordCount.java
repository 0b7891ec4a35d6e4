import java.util.List;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;

/**
 * Counts the words of topic NAME into NAME-counts until SIGTERM.
 * Arguments: bootstrap, NAME, state directory, and further settings as name=value.
 */
public class WordCount {
    public static void main(String[] arguments) {
        String name = arguments[1];
        Properties settings = new Properties();
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("application.id", name);
        settings.put("state.dir", arguments[2]);
        settings.put("commit.interval.ms", 100);
        settings.put("statestore.cache.max.bytes", 0); // one output record per word
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        for (String pair : List.of(arguments).subList(3, arguments.length)) {
            settings.put(pair.split("=")[0], pair.split("=")[1]);
        }
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream(name)
                .flatMapValues(line -> List.of(line.split(" ")))
                .groupBy((key, word) -> word)
                .count()
                .toStream()
                .mapValues(count -> count.toString())
                .to(name + "-counts");
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }
}
