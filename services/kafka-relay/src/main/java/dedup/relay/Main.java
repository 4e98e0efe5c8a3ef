package dedup.relay;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import picocli.CommandLine;

/** Parses the command line, runs the relay and handles SIGTERM. */
public final class Main {
    private static final Logger LOG = LoggerFactory.getLogger(Main.class);
    private static final int EXIT_STOPPED = 0;
    private static final int EXIT_FAILED = 1;
    private static final int EXIT_USAGE = 2;
    /** Exiting is safe at any moment, so a shutdown does not wait long for an unreachable broker. */
    private static final int SHUTDOWN_SECONDS_MAX = 15;

    private Main() {}

    public static void main(String[] arguments) {
        Options options = new Options();
        CommandLine commandLine = new CommandLine(options);
        Relay relay;
        try {
            commandLine.parseArgs(arguments);
            if (options.help) {
                commandLine.usage(System.out);
                return;
            }
            options.validate();
            Plugins.install(options.pluginPaths);
            relay = new Relay(options, System.getenv("DEDUP_TOKEN"));
        } catch (CommandLine.ParameterException | IllegalArgumentException error) {
            System.err.println("error: " + error.getMessage() + "\nRun with --help for the options and an example.");
            System.exit(EXIT_USAGE);
            return;
        }
        run(relay);
    }

    private static void run(Relay relay) {
        // A dead client thread, for example after an OutOfMemoryError, would stall the relay silently.
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            try {
                LOG.error("Unexpected error in thread {}", thread.getName(), error);
            } finally {
                Runtime.getRuntime().halt(EXIT_FAILED);
            }
        });
        CompletableFuture<Integer> status = new CompletableFuture<>();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            relay.stop();
            status.completeOnTimeout(EXIT_STOPPED, SHUTDOWN_SECONDS_MAX, TimeUnit.SECONDS);
            // Only halt can replace the status 143 of a JVM that received SIGTERM.
            Runtime.getRuntime().halt(status.join());
        }));
        try {
            relay.run();
            status.complete(EXIT_STOPPED);
        } catch (FatalException error) {
            LOG.error(error.getMessage());
            status.complete(EXIT_FAILED);
        } catch (InterruptedException error) {
            throw new IllegalStateException("nothing interrupts the main thread", error);
        }
        System.exit(status.join());
    }
}
