import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.FileInputStream;
import java.io.PrintStream;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import org.apache.kafka.common.security.ssl.SslPrincipalMapper;

/** Prints the subject of each certificate in a file, then Kafka's name for each input line "rules TAB subject". */
public class Principals {
    public static void main(String[] args) throws Exception {
        var out = new PrintStream(System.out, true, UTF_8);
        for (var one : CertificateFactory.getInstance("X.509").generateCertificates(new FileInputStream(args[0]))) {
            out.println(((X509Certificate) one).getSubjectX500Principal().getName());
        }
        for (String line : new String(System.in.readAllBytes(), UTF_8).split("\n")) {
            String[] parts = line.split("\t");
            try {
                out.println(SslPrincipalMapper.fromRules(parts[0]).getName(parts[1]));
            } catch (SslPrincipalMapper.NoMatchingRule e) {
                out.println("None");
            }
        }
    }
}
