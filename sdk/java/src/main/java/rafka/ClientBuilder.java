package rafka;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;
import rafka.internal.Cluster.Settings;
import rafka.internal.Login;
import rafka.proof.TrustedKeys;

/** How to reach a cluster. {@link Client#builder} makes one. */
public final class ClientBuilder {
    private static final Pattern ADDRESS = Pattern.compile(".+:(\\d{1,5})");

    private final List<String> servers;
    private SSLContext tls;
    private Login.Mechanism sasl;
    private String clientId;
    private TrustedKeys keys;
    private Duration timeout = Duration.ofSeconds(30);
    private boolean compress;

    ClientBuilder(List<String> servers) {
        if (servers.isEmpty() || !servers.stream().allMatch(ClientBuilder::isAddress)) {
            throw new IllegalArgumentException("name each server as host:port, not " + servers);
        }
        this.servers = servers;
    }

    private static boolean isAddress(String text) {
        Matcher address = ADDRESS.matcher(text);
        return address.matches() && Integer.parseInt(address.group(1)) < 1 << 16;
    }

    /** Speaks TLS with this context, such as {@link SSLContext#getDefault}. Host names are always checked. */
    public ClientBuilder tls(SSLContext context) {
        tls = Objects.requireNonNull(context, "context");
        return this;
    }

    /** Speaks TLS, and trusts only the certificates in this PEM text. */
    public ClientBuilder tlsTrusting(String pem) {
        try {
            KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
            store.load(null, null);
            InputStream text =
                    new ByteArrayInputStream(pem.replace("\uFEFF", "").getBytes(UTF_8));
            for (Certificate authority : CertificateFactory.getInstance("X.509").generateCertificates(text)) {
                store.setCertificateEntry("authority " + store.size(), authority);
            }
            if (store.size() == 0) {
                throw new IllegalArgumentException("the PEM text has no certificate");
            }
            TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
            trust.init(store);
            SSLContext context = SSLContext.getInstance("TLS");
            context.init(null, trust.getTrustManagers(), null);
            return tls(context);
        } catch (GeneralSecurityException | IOException error) {
            throw new IllegalArgumentException("the certificates are not PEM: " + error.getMessage(), error);
        }
    }

    /** Logs in on every connection. */
    public ClientBuilder sasl(Sasl login) {
        sasl = login.mechanism();
        return this;
    }

    /** Sets the name that brokers use for quotas and log output. */
    public ClientBuilder clientId(String name) {
        clientId = Objects.requireNonNull(name, "name");
        return this;
    }

    /** Deflates both directions of each connection. */
    public ClientBuilder compress(boolean isWanted) {
        compress = isWanted;
        return this;
    }

    /** Accepts only proofs that are signed with these keys. Without them, those that the cluster names are trusted. */
    public ClientBuilder trustedKeys(TrustedKeys trusted) {
        keys = Objects.requireNonNull(trusted, "trusted");
        return this;
    }

    /**
     * Limits each call with all its retries: 30 seconds by default. A connection that owes an answer and is silent
     * for half of this time is replaced.
     */
    public ClientBuilder timeout(Duration limit) {
        if (limit.compareTo(Duration.ofMillis(1)) < 0 || limit.toDays() > 365) {
            throw new IllegalArgumentException("the timeout is between a millisecond and a year, not " + limit);
        }
        timeout = limit;
        return this;
    }

    /** Connects to one of the servers, and logs in. */
    public Client connect() {
        return new Client(new Settings(servers, tls, sasl, clientId, keys, timeout, compress));
    }
}
