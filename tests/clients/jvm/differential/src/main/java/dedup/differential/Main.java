package dedup.differential;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.regex.Pattern;
import javax.tools.ToolProvider;
import org.springframework.boot.SpringBootVersion;

/**
 * Compares set-ups in one JVM, and prints a line of JSON for each. {@code python -m differential} starts it with a
 * directory, the number of set-ups to run at once, and either {@code subset} or a pattern that selects them.
 */
public final class Main {
    static final List<Subject> SUBJECTS =
            List.of(new SpringKafka(), new SpringAmqp(), new RocketMq(), new CloudStream(), new InboxSetups());

    private static final ObjectMapper JSON = new ObjectMapper();

    private Main() {}

    public static void main(String[] arguments) throws IOException, InterruptedException {
        List<Case> cases = select(arguments[2]);
        // Mixing the frameworks spreads the load over the brokers.
        Collections.shuffle(cases, new Random(SpringBootVersion.getVersion().hashCode()));
        ClassLoader loader = compile(cases, Path.of(arguments[0], "generated"));
        List<Callable<Void>> tasks = new ArrayList<>();
        for (Case tested : cases) {
            tasks.add(() -> {
                Thread.currentThread().setName(tested.id());
                Thread.currentThread().setContextClassLoader(loader);
                print(
                        tested,
                        tested.subject()
                                .compare(tested, name -> Servers.call(() -> loader.loadClass("generated." + name))));
                return null;
            });
        }
        int status = 1;
        try {
            for (Future<Void> task :
                    Executors.newFixedThreadPool(Integer.parseInt(arguments[1])).invokeAll(tasks)) task.get();
            status = 0;
        } catch (ExecutionException error) {
            error.printStackTrace();
        } finally {
            // The brokers' clients keep threads of their own.
            System.exit(status);
        }
    }

    private static List<Case> select(String selection) {
        List<Case> cases = new ArrayList<>();
        for (Subject subject : SUBJECTS) {
            List<Rule> refused = subject.refused().stream().map(Refusal::rule).toList();
            List<Setup> setups = Pairwise.generate(subject.options(), subject.impossible(), refused);
            List<Case> all = new ArrayList<>();
            setups.forEach(setup -> all.add(new Case(subject, all.size() + 1, setup)));
            cases.addAll(
                    selection.equals("subset")
                            ? subset(all)
                            : all.stream()
                                    .filter(each -> each.matches(Pattern.compile(selection)))
                                    .toList());
        }
        return cases;
    }

    /** Each value in a set-up that must run, and each refusal. */
    private static List<Case> subset(List<Case> all) {
        List<Setup> running = Pairwise.eachValueOnce(all.stream()
                .filter(each -> each.refusals().isEmpty())
                .map(Case::setup)
                .toList());
        Map<List<Refusal>, Case> refused = new LinkedHashMap<>();
        all.stream()
                .filter(each -> !each.refusals().isEmpty())
                .forEach(each -> refused.putIfAbsent(each.refusals(), each));
        return all.stream()
                .filter(each -> running.contains(each.setup()) || refused.containsValue(each))
                .toList();
    }

    private static ClassLoader compile(List<Case> cases, Path directory) throws IOException {
        Files.createDirectories(directory);
        List<String> arguments = new ArrayList<>(List.of("-parameters", "-proc:none", "-nowarn"));
        for (Case tested : cases) {
            for (boolean dedup : List.of(false, true)) {
                String name = tested.className(dedup);
                String source = tested.subject().render(tested.setup(), name, dedup);
                arguments.add(Files.writeString(directory.resolve(name + ".java"), source)
                        .toString());
            }
        }
        if (ToolProvider.getSystemJavaCompiler().run(null, null, null, arguments.toArray(String[]::new)) != 0) {
            throw new IllegalStateException("cannot compile the listeners in " + directory + "; does a set-up match?");
        }
        return new URLClassLoader(new URL[] {directory.getParent().toUri().toURL()}, Main.class.getClassLoader());
    }

    private static void print(Case tested, Comparison comparison) throws IOException {
        Map<String, String> values = new LinkedHashMap<>();
        tested.setup().values().forEach((option, value) -> values.put(option.name(), value));
        Map<String, Object> line = new LinkedHashMap<>();
        line.put("id", tested.id());
        line.put("setup", values);
        line.put("comparison", comparison);
        System.out.println(JSON.writeValueAsString(line));
    }
}
