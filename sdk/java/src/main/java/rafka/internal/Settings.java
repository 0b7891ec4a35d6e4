package rafka.internal;

import java.time.Duration;
import java.util.List;
import javax.net.ssl.SSLContext;
import rafka.proof.TrustedKeys;

/** What a builder has collected. {@code tls}, {@code sasl}, {@code clientId} and {@code keys} may be null. */
public record Settings(
        List<String> servers,
        SSLContext tls,
        Login.Mechanism sasl,
        String clientId,
        TrustedKeys keys,
        Duration timeout) {}
