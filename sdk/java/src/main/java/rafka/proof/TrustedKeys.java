package rafka.proof;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.Signature;
import java.security.spec.X509EncodedKeySpec;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.List;
import java.util.Set;
import java.util.stream.Collectors;

/**
 * The brokers' Ed25519 keys that a verifier trusts.
 *
 * @param keys each as 64 lower-case hexadecimal digits
 */
public record TrustedKeys(Set<String> keys) {
    /** What precedes an Ed25519 key in X.509 (RFC 8410). */
    private static final String X509_PREFIX = "302a300506032b6570032100";

    /** Checks and copies the keys. */
    public TrustedKeys {
        keys = Set.copyOf(keys);
        if (!keys.stream().allMatch(key -> key.matches("[0-9a-f]{64}"))) {
            throw new IllegalArgumentException("a key is 64 lower-case hexadecimal digits");
        }
    }

    /** {@return the keys in a cluster's list of keys, which is JSON} */
    public static TrustedKeys parse(String json) {
        List<?> entries = Fields.document(Fields.parse(json), "keys").list("keys");
        return new TrustedKeys(entries.stream()
                .map(entry -> Fields.object(entry, "a key").hex("key", 64))
                .collect(Collectors.toSet()));
    }

    /** Returns whether a trusted key has signed these lines, and throws if the key is not trusted. */
    boolean signed(String key, String signature, Object... lines) {
        Fields.require(keys.contains(key), "it is signed with the key " + key + ", which is not trusted");
        String statement = Arrays.stream(lines).map(line -> line + "\n").collect(Collectors.joining());
        try {
            X509EncodedKeySpec encoded = new X509EncodedKeySpec(HexFormat.of().parseHex(X509_PREFIX + key));
            Signature verifier = Signature.getInstance("Ed25519");
            verifier.initVerify(KeyFactory.getInstance("Ed25519").generatePublic(encoded));
            verifier.update(statement.getBytes(UTF_8));
            return verifier.verify(HexFormat.of().parseHex(signature));
        } catch (GeneralSecurityException notOnTheCurve) {
            return false;
        }
    }
}
