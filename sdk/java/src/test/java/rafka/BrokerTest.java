package rafka;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import rafka.RafkaException.Code;
import rafka.proof.Head;
import rafka.proof.Receipt;
import rafka.proof.TrustedKeys;

/** What the conformance kit leaves out. RAFKA_NATIVE names a broker whose topic "proven" has receipts. */
@EnabledIfEnvironmentVariable(named = "RAFKA_NATIVE", matches = ".+")
class BrokerTest {
    private static final Duration PATIENCE = Duration.ofSeconds(60);

    private final Client client = builder().connect();
    private final Partition log = new Partition("java-" + UUID.randomUUID(), 0);

    private static ClientBuilder builder() {
        return Client.builder(System.getenv("RAFKA_NATIVE")).clientId("the tests");
    }

    private static RafkaException failureOf(CompletableFuture<?> future) {
        return (RafkaException)
                assertThrows(CompletionException.class, future::join).getCause();
    }

    @BeforeEach
    void createTheTopic() {
        client.createTopic(log.topic(), 2);
    }

    @AfterEach
    void closeLeavesNoThread() {
        client.close();
        Stream<String> names = Thread.getAllStackTraces().keySet().stream().map(Thread::getName);
        assertEquals(List.of(), names.filter(name -> name.startsWith("rafka-")).toList());
    }

    @Test
    void aRecordIsProvedAndATreeOnlyGrows() {
        Partition proven = new Partition("proven", 0);
        NewRecord second = NewRecord.of("b").withHeader("h", null).withTimestamp(System.currentTimeMillis());
        Append records = Append.of(NewRecord.of("a"), second, NewRecord.of("c")).withReceipt();
        Head earlier =
                client.append(proven, records).join().receipt().orElseThrow().head();
        client.append(proven, NewRecord.of("d")).join();

        Receipt receipt = Receipt.parse(client.prove(proven, earlier.end() - 2).toString());
        receipt.verify(client.keys());
        assertEquals(Optional.of(second), receipt.record());
        Head later = client.consist(earlier).head();
        assertEquals(List.of(earlier.end() + 1, client.head(proven).root()), List.of(later.end(), later.root()));

        try (Client wary =
                builder().trustedKeys(new TrustedKeys(Set.of("1".repeat(64)))).connect()) {
            assertEquals(
                    Code.INTEGRITY,
                    assertThrows(RafkaException.class, () -> wary.prove(proven, 1))
                            .code());
        }
    }

    @Test
    void oneRacerWinsAndTheOtherLearnsTheEnd() {
        CompletableFuture<Appended> won =
                client.append(log, Append.of(NewRecord.of("a")).at(Position.START));
        CompletableFuture<Appended> lost =
                client.append(log, Append.of(NewRecord.of("b")).at(Position.START));
        assertEquals(0, won.join().first());
        assertEquals(1, ((RafkaException.Conflict) failureOf(lost)).end());
        assertEquals(Position.of(1), client.end(log));
    }

    @Test
    void whatIsTooLargeOrNowhereIsRefusedAndTheRestGoesOn() {
        NewRecord crowded = NewRecord.of("v").withKey("k").withHeader("h", new byte[1]);
        List<CompletableFuture<Appended>> refusals = List.of(
                client.append(log, Append.of(Collections.nCopies(1001, NewRecord.of("")))),
                client.append(log, Append.of(Collections.nCopies(909, crowded))),
                client.append(log, NewRecord.of(new byte[2 << 20])),
                client.append(new Partition(log.topic(), 7), crowded));
        assertEquals(
                907,
                client.append(log, Append.of(Collections.nCopies(908, crowded)))
                        .join()
                        .last());
        List<Code> codes =
                refusals.stream().map(refusal -> failureOf(refusal).code()).toList();
        assertEquals(List.of(Code.LIMIT, Code.LIMIT, Code.TOOBIG, Code.NONEXISTENT), codes);
    }

    @Test
    void aBufferMayBeReusedAndACallbackMayBlock() {
        byte[] buffer = {1};
        CompletableFuture<Appended> appending = client.append(log, NewRecord.of(buffer));
        buffer[0] = 2;
        Fetched fetched = appending
                .thenApply(stored -> client.fetch(log, Position.START, 1))
                .join();
        assertArrayEquals(new byte[] {1}, fetched.records().get(0).value());
    }

    @Test
    void closeStoresWhatIsUnderWayAndEndsAPoll() {
        Topic topic = client.topic(log.topic());
        topic.append(NewRecord.of("first")).join();
        Member member = client.join(log.topic(), log.topic());
        assertEquals("first", member.poll(PATIENCE).orElseThrow().text());
        assertEquals(2, member.partitions().size());
        Subscription subscription = client.subscribeToNew(log);
        CompletableFuture<Void> polling = CompletableFuture.runAsync(() -> {
            while (subscription.poll(PATIENCE).isPresent()) {
                assertTrue(subscription.position().hash().isPresent());
            }
        });
        List<CompletableFuture<Appended>> appends = Stream.generate(() -> topic.append(NewRecord.of("more")))
                .limit(20)
                .toList();

        client.close();
        appends.forEach(CompletableFuture::join);
        assertEquals(Code.CLOSED, failureOf(polling).code());
        assertEquals(Code.CLOSED, failureOf(topic.append(NewRecord.of("late"))).code());
        assertEquals(
                Code.CLOSED, assertThrows(RafkaException.class, member::store).code());
        member.close();
    }
}
