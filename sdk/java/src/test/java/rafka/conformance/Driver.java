package rafka.conformance;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import rafka.Append;
import rafka.Appended;
import rafka.Client;
import rafka.ClientBuilder;
import rafka.Delivery;
import rafka.Fetched;
import rafka.Member;
import rafka.NewRecord;
import rafka.Partition;
import rafka.Position;
import rafka.RafkaException;
import rafka.Sasl;
import rafka.Search;
import rafka.ShareMember;
import rafka.StoredRecord;
import rafka.Subscription;
import rafka.Topic;
import rafka.internal.Json;
import rafka.proof.Consistency;
import rafka.proof.Head;
import rafka.proof.Receipt;
import rafka.proof.TrustedKeys;

/** The driver for the conformance kit: it translates lines of JSON into calls of the SDK. */
public final class Driver {
    /** An object of the kit's JSON. */
    private record Request(Map<?, ?> fields) {
        Request(Object json) {
            this((Map<?, ?>) json);
        }

        boolean has(String name) {
            return fields.get(name) != null && !Boolean.FALSE.equals(fields.get(name));
        }

        String text(String name) {
            return (String) fields.get(name);
        }

        long number(String name) {
            return (Long) fields.get(name);
        }

        List<?> list(String name) {
            return has(name) ? (List<?>) fields.get(name) : List.of();
        }

        String[] texts(String name) {
            return list(name).toArray(String[]::new);
        }

        Partition partition() {
            return new Partition(text("topic"), (int) number("partition"));
        }

        TrustedKeys keys() {
            return new TrustedKeys(new HashSet<>(List.of(texts("keys"))));
        }
    }

    private final Map<String, Client> clients = new HashMap<>();
    private final Map<String, AutoCloseable> readers = new HashMap<>();
    private final Map<String, Delivery> deliveries = new HashMap<>();

    private Driver() {}

    public static void main(String[] arguments) throws Exception {
        Driver driver = new Driver();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        PrintStream output = new PrintStream(System.out, true, UTF_8);
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            try {
                output.println(Json.write(driver.serve(new Request(Json.parse(line)))));
            } catch (RafkaException error) {
                output.println(Json.write(failure(error)));
            }
        }
    }

    private Map<String, ?> serve(Request request) throws Exception {
        Client client = clients.get(request.text("client"));
        String name = request.text("reader");
        switch (request.text("op")) {
            case "connect" -> clients.put(request.text("client"), connect(request));
            case "subscribe" -> readers.put(
                    name,
                    request.text("from").equals("*")
                            ? client.subscribeToNew(request.partition())
                            : client.subscribe(request.partition(), Position.parse(request.text("from"))));
            case "join" -> readers.put(
                    name,
                    request.has("share")
                            ? client.joinShare(request.text("group"), request.texts("topics"))
                            : client.join(request.text("group"), request.texts("topics")));
            case "store" -> ((Member) readers.get(name)).store();
            case "settle" -> settle(request);
            case "close" -> {
                AutoCloseable thing = name == null ? clients.remove(request.text("client")) : readers.remove(name);
                if (thing != null) {
                    thing.close();
                }
            }
            default -> {
                return answer(client, request);
            }
        }
        return Map.of();
    }

    private Map<String, ?> answer(Client client, Request request) {
        return switch (request.text("op")) {
            case "append" -> Map.of("results", append(client, request));
            case "fetch" -> {
                Position from = Position.parse(request.text("from"));
                Fetched fetched = client.fetch(request.partition(), from, (int) request.number("limit"));
                yield Map.of(
                        "records",
                        fetched.records().stream().map(Driver::received).toList());
            }
            case "search" -> Map.of("offsets", search(client, request));
            case "take" -> take(request);
            case "hash" -> {
                NewRecord record = record(request.fields.get("record"));
                long offset = Long.parseLong(request.text("offset"));
                yield Map.of(
                        "hash",
                        record.hash(offset, record.timestamp().orElseThrow()).hex());
            }
            case "partition" -> Map.of(
                    "partition", Partition.indexOf(bytes(request.text("key")), (int) request.number("partitions")));
            case "verify" -> Map.of("valid", isValid(request));
            default -> throw new IllegalArgumentException("unknown operation " + request.text("op"));
        };
    }

    private static Client connect(Request request) {
        ClientBuilder builder =
                Client.builder(request.texts("servers")).timeout(Duration.ofMillis(request.number("timeout")));
        builder.compress(request.has("compress"));
        if (request.has("ca")) {
            builder.tlsTrusting(request.text("ca"));
        }
        if (request.has("keys")) {
            builder.trustedKeys(request.keys());
        }
        if (request.has("sasl")) {
            Request sasl = new Request(request.fields.get("sasl"));
            builder.sasl(
                    switch (sasl.text("mechanism")) {
                        case "PLAIN" -> Sasl.plain(sasl.text("user"), sasl.text("password"));
                        case "SCRAM-SHA-256" -> Sasl.scramSha256(sasl.text("user"), sasl.text("password"));
                        case "SCRAM-SHA-512" -> Sasl.scramSha512(sasl.text("user"), sasl.text("password"));
                        default -> Sasl.oauthBearer(() -> sasl.text("token"));
                    });
        }
        return builder.connect();
    }

    private static List<?> append(Client client, Request request) {
        Topic topic = request.has("partition") ? null : client.topic(request.text("topic"));
        List<CompletableFuture<Appended>> calls = new ArrayList<>();
        for (Object batch : request.list("batches")) {
            Append append =
                    Append.of(((List<?>) batch).stream().map(Driver::record).toList());
            append = request.has("at") ? append.at(Position.parse(request.text("at"))) : append;
            append = request.has("receipt") ? append.withReceipt() : append;
            Partition partition = topic == null
                    ? request.partition()
                    : topic.partitionFor(append.records().get(0).key());
            calls.add(client.append(partition, append));
        }
        return calls.stream()
                .map(call -> call.handle(
                        (stored, error) -> error == null ? appended(stored) : failure((RafkaException) error)))
                .map(CompletableFuture::join)
                .toList();
    }

    private static List<String> search(Client client, Request request) {
        Search search = Search.ANY.from(Long.parseLong(request.text("from"))).limit((int) request.number("limit"));
        search = request.has("key") ? search.withKey(bytes(request.text("key"))) : search;
        search = request.has("since") ? search.since(request.number("since")) : search;
        search = request.has("before") ? search.before(request.number("before")) : search;
        return client.search(request.partition(), search).stream()
                .map(String::valueOf)
                .toList();
    }

    private Map<String, ?> take(Request request) {
        long deadline = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(request.number("wait"));
        List<Object> records = new ArrayList<>();
        Map<String, Object> reply = new HashMap<>(Map.of("records", records));
        try {
            Stream.generate(() -> poll(request.text("reader"), Duration.ofNanos(deadline - System.nanoTime())))
                    .limit(request.number("count"))
                    .takeWhile(Optional::isPresent)
                    .forEachOrdered(record -> records.add(record.get()));
        } catch (RafkaException error) {
            reply.putAll(failure(error));
        }
        return reply;
    }

    private Optional<Map<String, Object>> poll(String name, Duration wait) {
        if (readers.get(name) instanceof Subscription subscription) {
            return subscription.poll(wait).map(Driver::received);
        }
        if (readers.get(name) instanceof Member member) {
            return member.poll(wait).map(Driver::received);
        }
        return ((ShareMember) readers.get(name)).poll(wait).map(delivery -> {
            deliveries.put(name + " " + delivery.record().hash(), delivery);
            Map<String, Object> record = received(delivery.record());
            record.put("deliveries", delivery.deliveries());
            return record;
        });
    }

    private void settle(Request request) {
        ShareMember.Settlement how =
                switch (request.text("action")) {
                    case "ack" -> ShareMember.Settlement.ACCEPT;
                    case "nack" -> ShareMember.Settlement.RELEASE;
                    case "reject" -> ShareMember.Settlement.REJECT;
                    default -> ShareMember.Settlement.EXTEND;
                };
        String name = request.text("reader");
        List<Delivery> taken = request.list("hashes").stream()
                .map(hash -> deliveries.get(name + " " + hash))
                .toList();
        ((ShareMember) readers.get(name)).settle(how, taken);
    }

    private static boolean isValid(Request request) {
        Object document = request.fields.get("document");
        Object type = document instanceof Map<?, ?> fields ? fields.get("type") : null;
        try {
            if ("head".equals(type)) {
                Head.parse(Json.write(document)).verify(request.keys());
            } else if ("receipt".equals(type)) {
                Receipt.parse(Json.write(document)).verify(request.keys());
            } else {
                Head earlier = Head.parse(Json.write(request.fields.get("earlier")));
                Consistency.parse(Json.write(document)).verify(earlier, request.keys());
            }
            return true;
        } catch (RafkaException invalid) {
            return false;
        }
    }

    private static Map<String, Object> failure(RafkaException error) {
        String code =
                switch (error.code()) {
                    case BAD -> "PROTOCOL";
                    case TLS, DISCONNECTED, TIMEOUT -> "UNAVAILABLE";
                    default -> error.code().name();
                };
        return Map.of("error", code, "message", error.getMessage(), "maybe_stored", error.mayBeStored());
    }

    private static Map<String, Object> appended(Appended stored) {
        Map<String, Object> result = new HashMap<>(Map.of(
                "partition",
                stored.partition().index(),
                "first",
                "" + stored.first(),
                "last",
                "" + stored.last(),
                "time",
                stored.timestamp(),
                "hash",
                stored.hash().hex()));
        stored.receipt().ifPresent(receipt -> result.put("receipt", Json.parse(receipt.toString())));
        return result;
    }

    private static Map<String, Object> received(StoredRecord record) {
        Map<String, Object> result = new HashMap<>(Map.of(
                "topic",
                record.partition().topic(),
                "partition",
                record.partition().index(),
                "offset",
                "" + record.offset(),
                "time",
                record.timestamp(),
                "hash",
                record.hash().hex()));
        result.put("key", base64(record.key()));
        result.put("value", base64(record.value()));
        result.put(
                "headers",
                record.headers().stream()
                        .map(one -> Arrays.asList(one.name(), base64(one.value())))
                        .toList());
        return result;
    }

    private static NewRecord record(Object json) {
        Request fields = new Request(json);
        NewRecord record = NewRecord.of(bytes(fields.text("value"))).withKey(bytes(fields.text("key")));
        for (Object header : fields.list("headers")) {
            List<?> pair = (List<?>) header;
            record = record.withHeader((String) pair.get(0), bytes((String) pair.get(1)));
        }
        return fields.has("time") ? record.withTimestamp(fields.number("time")) : record;
    }

    private static byte[] bytes(String base64) {
        return base64 == null ? null : Base64.getDecoder().decode(base64);
    }

    private static String base64(byte[] bytes) {
        return bytes == null ? null : Base64.getEncoder().encodeToString(bytes);
    }
}
