package dedup.relay;

import java.io.IOException;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;

/** Loads the jars of {@code --plugin-path}, because {@code java -jar} ignores the class path. */
final class Plugins {
    private Plugins() {}

    /**
     * Kafka and JAAS find classes through the context class loader, which new threads inherit.
     *
     * @throws IllegalArgumentException if a path is neither a file nor a directory with jars
     */
    static void install(List<Path> paths) {
        List<URL> jars = new ArrayList<>();
        for (Path path : paths) {
            try {
                for (Path jar : findJars(path)) {
                    jars.add(jar.toUri().toURL());
                }
            } catch (IOException error) {
                throw new IllegalArgumentException("cannot read --plugin-path: " + error, error);
            }
        }
        Thread.currentThread()
                .setContextClassLoader(new URLClassLoader(jars.toArray(URL[]::new), Plugins.class.getClassLoader()));
    }

    private static List<Path> findJars(Path path) throws IOException {
        if (Files.isRegularFile(path)) {
            return List.of(path);
        }
        try (Stream<Path> files = Files.list(path)) {
            List<Path> jars = files.filter(file -> file.toString().endsWith(".jar"))
                    .sorted()
                    .toList();
            if (jars.isEmpty()) {
                throw new IllegalArgumentException("--plugin-path " + path + " contains no jar");
            }
            return jars;
        }
    }
}
