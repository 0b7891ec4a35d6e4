import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.math.BigDecimal;
import java.nio.charset.StandardCharsets;
import quickfix.DataDictionary;
import quickfix.FileLogFactory;
import quickfix.Log;
import quickfix.Message;
import quickfix.SessionID;
import quickfix.SessionSettings;
import quickfix.fix44.ExecutionReport;

/** Says of each line whether QuickFIX/J takes it for a valid message, and then writes a log of fills of its own. */
public class FixJudge {
    public static void main(String[] arguments) throws Exception {
        DataDictionary dictionary = new DataDictionary("FIX44.xml");
        PrintStream out = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        StringBuilder dataTags = new StringBuilder();
        for (int tag : dictionary.getOrderedFields()) {
            dataTags.append(dictionary.isDataField(tag) ? tag + " " : "");
        }
        out.println(dataTags);
        for (String line; (line = in.readLine()) != null; ) {
            try {
                dictionary.validate(new Message(line, dictionary, true));
                out.println("valid");
            } catch (Exception refusal) {
                out.println(refusal.getClass().getSimpleName());
            }
        }
        SessionSettings settings = new SessionSettings();
        settings.setString("FileLogPath", arguments[0]);
        settings.setString("FileIncludeTimeStampForMessages", "Y");
        Log log = new FileLogFactory(settings).create(new SessionID("FIX.4.4", "FUND", "VENUE"));
        for (int number = 1; number <= 20; number++) {
            log.onIncoming(fill(number).toString());
        }
    }

    static Message fill(int number) {
        Message report = new ExecutionReport();
        report.getHeader().setString(49, "VENUE");
        report.getHeader().setInt(34, number);
        report.setString(17, "E" + number);
        report.setChar(150, 'F');
        report.setString(55, "FAKE");
        report.setChar(54, '1');
        report.setInt(32, number);
        report.setDecimal(31, new BigDecimal("0.10"));
        report.setString(58, "caf\u00e9\non two lines");
        String data = "\u000132=9\u0001\u00ff";
        report.setInt(354, data.length());
        report.setString(355, data);
        ExecutionReport.NoPartyIDs party = new ExecutionReport.NoPartyIDs();
        party.setString(448, "FIXER");
        report.addGroup(party);
        report.addGroup(party);
        return report;
    }
}
