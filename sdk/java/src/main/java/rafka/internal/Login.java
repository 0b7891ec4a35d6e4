package rafka.internal;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.security.SecureRandom;
import java.util.Base64;
import java.util.concurrent.Callable;
import java.util.stream.Stream;
import javax.crypto.Mac;
import javax.crypto.SecretKeyFactory;
import javax.crypto.spec.PBEKeySpec;
import javax.crypto.spec.SecretKeySpec;

/** The client's side of one login by PLAIN (RFC 4616), SCRAM (RFC 5802) or OAUTHBEARER (RFC 7628). */
public interface Login {
    /** A mechanism's name, and the way to begin a login with it. */
    record Mechanism(String name, Callable<Login> begin) {}

    String first();

    default String answer(String challenge) throws GeneralSecurityException {
        throw new GeneralSecurityException("the broker sent a challenge that the mechanism does not have");
    }

    /** Checks the mechanism's last message, after the broker has accepted the login. */
    default void finish(String last) throws GeneralSecurityException {}

    static Login plain(String user, String password) {
        return () -> "\0" + user + "\0" + password;
    }

    static Login bearer(String token) {
        return new Login() {
            @Override
            public String first() {
                return "n,,\1auth=Bearer " + token + "\1\1";
            }

            /** The challenge describes an error, and this answer asks for the verdict. */
            @Override
            public String answer(String challenge) {
                return "\1";
            }
        };
    }

    static Login scram(int bits, String user, String password) {
        byte[] nonce = new byte[24];
        new SecureRandom().nextBytes(nonce);
        return new Scram(bits, user, password, Base64.getEncoder().encodeToString(nonce));
    }

    /** As in Kafka, a password is its UTF-8 without SASLprep. */
    final class Scram implements Login {
        private final int bits;
        private final String password;
        private final String nonce;
        private final String bare;
        private String serverSignature;

        Scram(int bits, String user, String password, String nonce) {
            this.bits = bits;
            this.password = password;
            this.nonce = nonce;
            bare = "n=" + user.replace("=", "=3D").replace(",", "=2C") + ",r=" + nonce;
        }

        @Override
        public String first() {
            return "n,," + bare;
        }

        @Override
        public String answer(String challenge) throws GeneralSecurityException {
            String extended = attribute(challenge, "r=");
            if (serverSignature != null || !extended.startsWith(nonce) || extended.equals(nonce)) {
                throw new GeneralSecurityException("the broker's nonce does not extend the client's");
            }
            // Kafka's limits. Fewer make the proof easier to crack; more would let a broker stall the client.
            int iterations = Integer.parseInt(attribute(challenge, "i="));
            if (iterations < 4096 || iterations > 16384) {
                throw new GeneralSecurityException("the broker's number of iterations is not between 4096 and 16384");
            }
            byte[] salt = Base64.getDecoder().decode(attribute(challenge, "s="));
            PBEKeySpec secret = new PBEKeySpec(password.toCharArray(), salt, iterations, bits);
            byte[] salted = SecretKeyFactory.getInstance("PBKDF2WithHmacSHA" + bits)
                    .generateSecret(secret)
                    .getEncoded();

            String transcript = bare + "," + challenge + ",c=biws,r=" + extended;
            serverSignature = Base64.getEncoder().encodeToString(hmac(hmac(salted, "Server Key"), transcript));
            byte[] proof = hmac(salted, "Client Key");
            byte[] mask = hmac(MessageDigest.getInstance("SHA-" + bits).digest(proof), transcript);
            for (int at = 0; at < proof.length; at++) {
                proof[at] ^= mask[at];
            }
            return "c=biws,r=" + extended + ",p=" + Base64.getEncoder().encodeToString(proof);
        }

        @Override
        public void finish(String last) throws GeneralSecurityException {
            byte[] claimed = attribute(last, "v=").getBytes(UTF_8);
            if (serverSignature == null || !MessageDigest.isEqual(serverSignature.getBytes(UTF_8), claimed)) {
                throw new GeneralSecurityException("the broker did not prove that it knows the credential");
            }
        }

        private byte[] hmac(byte[] key, String message) throws GeneralSecurityException {
            Mac mac = Mac.getInstance("HmacSHA" + bits);
            mac.init(new SecretKeySpec(key, mac.getAlgorithm()));
            return mac.doFinal(message.getBytes(UTF_8));
        }

        private static String attribute(String message, String prefix) {
            Stream<String> found = Stream.of(message.split(",")).filter(part -> part.startsWith(prefix));
            return found.findFirst()
                    .map(part -> part.substring(prefix.length()))
                    .orElse("");
        }
    }
}
