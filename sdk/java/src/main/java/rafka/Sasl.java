package rafka;

import java.util.concurrent.Callable;
import rafka.internal.Login;

/** A way to log in. The client logs in again by itself before a session's lifetime ends. */
public final class Sasl {
    private final Login.Mechanism mechanism;

    private Sasl(String name, Callable<Login> begin) {
        mechanism = new Login.Mechanism(name, begin);
    }

    /** {@return PLAIN, which sends the password itself: use it with TLS} */
    public static Sasl plain(String user, String password) {
        return new Sasl("PLAIN", () -> Login.plain(user, password));
    }

    /** {@return SCRAM-SHA-256, in which the broker proves that it knows the credential, too} */
    public static Sasl scramSha256(String user, String password) {
        return new Sasl("SCRAM-SHA-256", () -> Login.scram(256, user, password));
    }

    /** {@return SCRAM-SHA-512, in which the broker proves that it knows the credential, too} */
    public static Sasl scramSha512(String user, String password) {
        return new Sasl("SCRAM-SHA-512", () -> Login.scram(512, user, password));
    }

    /**
     * {@return OAUTHBEARER}
     *
     * @param token gives a token that has not expired; it is called for every login, on any thread, and may block
     */
    public static Sasl oauthBearer(Callable<String> token) {
        return new Sasl("OAUTHBEARER", () -> Login.bearer(token.call()));
    }

    Login.Mechanism mechanism() {
        return mechanism;
    }

    @Override
    public String toString() {
        return mechanism.name();
    }
}
