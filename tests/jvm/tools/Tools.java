import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import org.apache.kafka.common.utils.Exit;

/**
 * Runs Kafka's console tools one after the other, each as if it had the process to itself. A JVM that has loaded the
 * clients already runs a tool with a tenth of the CPU. Reads a Call from each line, and prints an Outcome for it.
 *
 * Usage: java Tools JAR; JAR is Kafka's jar of tools. It is loaded anew for each call, because tools count in static fields.
 */
public final class Tools {
    record Call(String tool, String[] arguments, String input) {}

    /** leftThreads: the JVM must run no further tool, because their output would mix. */
    record Outcome(int code, String out, String err, boolean leftThreads) {}

    /** Unwinds a tool that has asked to exit. */
    private static final class Exited extends Error {}

    /** A standard stream. Loggers and Scala keep the first one that they see, so it is never replaced or closed. */
    private static final class Capture extends ByteArrayOutputStream {
        private int mark;

        PrintStream printer() {
            return new PrintStream(this, true, StandardCharsets.UTF_8) {
                @Override
                public void close() {}
            };
        }

        synchronized void mark() {
            mark = count;
        }

        synchronized void rewind() {
            count = mark;
        }

        synchronized String take() {
            String text = toString(StandardCharsets.UTF_8);
            reset();
            return text;
        }
    }

    private static final Capture OUT = new Capture();
    private static final Capture ERR = new Capture();
    private static final long THREAD_PATIENCE_MS = 200;

    private final List<Runnable> hooks = new ArrayList<>();
    private Integer code;

    public static void main(String[] args) throws Exception {
        URL[] jar = {Path.of(args[0]).toUri().toURL()};
        ObjectMapper json = new ObjectMapper();
        BufferedReader calls = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        PrintStream outcomes = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        System.setOut(OUT.printer());
        System.setErr(ERR.printer());
        for (String line; (line = calls.readLine()) != null; ) {
            try (URLClassLoader loader = new URLClassLoader(jar, Tools.class.getClassLoader())) {
                outcomes.println(json.writeValueAsString(new Tools().run(json.readValue(line, Call.class), loader)));
            }
        }
        Runtime.getRuntime().halt(0);
    }

    private Outcome run(Call call, ClassLoader loader) throws Exception {
        Set<Thread> before = Thread.getAllStackTraces().keySet();
        Thread.currentThread().setContextClassLoader(loader);
        System.setIn(new ByteArrayInputStream(call.input().getBytes(StandardCharsets.UTF_8)));
        Exit.setExitProcedure(this::exit);
        Exit.setShutdownHookAdder((name, hook) -> hooks.add(hook));
        Throwable thrown = null;
        try {
            loader.loadClass(call.tool()).getMethod("main", String[].class).invoke(null, (Object) call.arguments());
        } catch (InvocationTargetException failure) {
            thrown = failure.getCause();
        }
        if (code != null) {
            OUT.rewind();
            ERR.rewind();
        } else if (thrown != null) {
            thrown.printStackTrace();
            code = 1;
        }
        hooks.forEach(Runnable::run);
        boolean leftThreads = hasThreadsBeside(before);
        return new Outcome(code == null ? 0 : code, OUT.take(), ERR.take(), leftThreads);
    }

    /** Only the first exit counts, and nothing that is printed after it: a process would have ended there. */
    private void exit(int status, String message) {
        if (code == null) {
            code = status;
            OUT.mark();
            ERR.mark();
        }
        throw new Exited();
    }

    private static boolean hasThreadsBeside(Set<Thread> known) throws InterruptedException {
        for (Thread thread : Thread.getAllStackTraces().keySet()) {
            if (!known.contains(thread)) {
                thread.join(THREAD_PATIENCE_MS);
                if (thread.isAlive()) {
                    return true;
                }
            }
        }
        return false;
    }
}
