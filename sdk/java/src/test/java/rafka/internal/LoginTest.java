package rafka.internal;

import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.security.GeneralSecurityException;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

class LoginTest {
    /** The example of RFC 7677, section 3. */
    private static final String CHALLENGE =
            "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";

    private static Login scram() {
        return new Login.Scram(256, "user", "pencil", "rOprNGfwEbeRWgbNEkqO");
    }

    @Test
    void scramProvesAndAcceptsOnlyTheTrueSignature() throws GeneralSecurityException {
        Login login = scram();
        assertThrows(GeneralSecurityException.class, () -> login.finish(""));
        assertTrue(login.answer(CHALLENGE).endsWith(",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
        login.finish("v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        for (String last : List.of("", "v=", "v=7rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=")) {
            assertThrows(GeneralSecurityException.class, () -> login.finish(last));
        }
    }

    @Test
    void scramRefusesAnotherNonceAndAnUnusualCost() {
        Map.of("r=xO", "r=rO", "i=1", "i=4096", "i=2000000000", "i=4096")
                .forEach((wrong, right) -> assertThrows(
                        GeneralSecurityException.class, () -> scram().answer(CHALLENGE.replace(right, wrong))));
    }
}
