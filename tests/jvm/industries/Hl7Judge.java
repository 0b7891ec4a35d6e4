import ca.uhn.hl7v2.DefaultHapiContext;
import ca.uhn.hl7v2.HapiContext;
import ca.uhn.hl7v2.app.Connection;
import ca.uhn.hl7v2.model.Message;
import ca.uhn.hl7v2.model.v251.message.ACK;
import ca.uhn.hl7v2.util.Terser;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.TimeUnit;

/**
 * Validates each message of its input, and sends it to a port as HAPI writes it. It prints a line for each: the answer's code, and
 * the fields that the further arguments name.
 */
public class Hl7Judge {
    public static void main(String[] arguments) throws Exception {
        PrintStream out = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        HapiContext context = new DefaultHapiContext();
        context.getLowerLayerProtocol().setCharset(StandardCharsets.ISO_8859_1);
        Connection connection = context.newClient("127.0.0.1", Integer.parseInt(arguments[0]), false);
        connection.getInitiator().setTimeout(120, TimeUnit.SECONDS);
        for (String hex : new String(System.in.readAllBytes(), StandardCharsets.US_ASCII).split(" ")) {
            byte[] content = java.util.HexFormat.of().parseHex(hex);
            Message message = context.getPipeParser().parse(new String(content, StandardCharsets.ISO_8859_1));
            ACK answer = (ACK) connection.getInitiator().sendAndReceive(message);
            StringBuilder line = new StringBuilder(answer.getMSA().getAcknowledgmentCode().getValue());
            for (int at = 1; at < arguments.length; at++) {
                line.append('\t').append(field(message, arguments[at]));
            }
            out.println(line);
        }
        System.exit(0);
    }

    static String field(Message message, String path) {
        try {
            return java.util.Objects.toString(new Terser(message).get(path), "");
        } catch (ca.uhn.hl7v2.HL7Exception absent) {
            return "";
        }
    }
}
