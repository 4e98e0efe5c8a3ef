package dedup.client;

import java.lang.reflect.Constructor;
import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.nio.file.FileSystem;
import java.nio.file.FileSystems;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Objects;
import java.util.SortedSet;
import java.util.TreeSet;
import java.util.stream.Stream;

/** Lists the client's public API as one line per guarantee, so that a compatible change only adds lines. */
public final class PublicApi {
    private PublicApi() {}

    /** Prints the listing of the client on the class path. */
    public static void main(String[] arguments) throws Exception {
        list().forEach(System.out::println);
    }

    static SortedSet<String> list() throws Exception {
        Path location = Path.of(DedupClient.class
                .getProtectionDomain()
                .getCodeSource()
                .getLocation()
                .toURI());
        if (Files.isDirectory(location)) return list(location);
        try (FileSystem jar = FileSystems.newFileSystem(location)) {
            return list(jar.getPath("/"));
        }
    }

    private static SortedSet<String> list(Path root) throws Exception {
        SortedSet<String> lines = new TreeSet<>();
        try (Stream<Path> files = Files.list(root.resolve("dedup/client"))) {
            for (String file : files.map(path -> path.getFileName().toString()).toList()) {
                if (!file.endsWith(".class")) continue;
                String name = "dedup.client." + file.replace(".class", "");
                Class<?> type = Class.forName(name, false, DedupClient.class.getClassLoader());
                if (!isPublic(type)) continue;
                for (String line : guarantees(type)) {
                    lines.add((name + ": " + line).replaceAll("(dedup\\.client|java\\.lang)\\.", ""));
                }
            }
        }
        return lines;
    }

    private static boolean isPublic(Class<?> type) {
        return type == null || Modifier.isPublic(type.getModifiers()) && isPublic(type.getEnclosingClass());
    }

    private static SortedSet<String> guarantees(Class<?> type) {
        SortedSet<String> lines = new TreeSet<>();
        String kind = type.isInterface() ? "interface" : type.isRecord() ? "record" : type.isEnum() ? "enum" : "class";
        lines.add(kind + " " + List.of(type.getTypeParameters()));
        supertypes(type).filter(PublicApi::isPublic).forEach(parent -> lines.add("is a " + parent.getName()));
        for (Constructor<?> constructor : type.getConstructors()) lines.add(constructor.toGenericString());
        for (Field field : type.getFields()) lines.add(field.toGenericString());

        SortedSet<String> required = new TreeSet<>();
        for (Method method : type.getMethods()) {
            String owner = method.getDeclaringClass().getName();
            // The line for the supertype covers methods from the JDK.
            if (!owner.startsWith("dedup.")
                    || List.of("equals", "hashCode", "toString").contains(method.getName())) continue;
            // Moving a method to a supertype, or giving it a default body, is compatible.
            String signature = method.toGenericString()
                    .replace(owner + ".", "")
                    .replaceAll("\\b(public|abstract|default|synchronized) ", "");
            lines.add(signature);
            if (Modifier.isAbstract(method.getModifiers())) required.add(signature);
        }
        // A new abstract method breaks the implementations of users.
        if (!type.isSealed() && !Modifier.isFinal(type.getModifiers())) lines.add("subtypes implement " + required);
        return lines;
    }

    private static Stream<Class<?>> supertypes(Class<?> type) {
        return Stream.<Class<?>>concat(Stream.of(type.getInterfaces()), Stream.<Class<?>>of(type.getSuperclass()))
                .filter(Objects::nonNull)
                .filter(parent -> parent != Object.class)
                .flatMap(parent -> Stream.concat(Stream.of(parent), supertypes(parent)));
    }
}
