package dedup.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.lang.module.ModuleDescriptor;
import java.lang.module.ModuleFinder;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.jar.JarEntry;
import java.util.jar.JarFile;
import javax.xml.parsers.DocumentBuilderFactory;
import javax.xml.xpath.XPathFactory;
import org.junit.jupiter.api.Test;

/** Checks the packaging of the jar that the integration tests run against. */
class JarIT {
    private static Path jarPath() throws Exception {
        return Path.of(DedupClient.class
                .getProtectionDomain()
                .getCodeSource()
                .getLocation()
                .toURI());
    }

    private static String text(JarFile jar, String name) throws IOException {
        return new String(jar.getInputStream(jar.getEntry(name)).readAllBytes(), StandardCharsets.UTF_8);
    }

    @Test
    void jacksonIsRelocated() throws Exception {
        Class.forName("dedup.client.internal.jackson.JsonFactory");
        assertThrows(ClassNotFoundException.class, () -> Class.forName("com.fasterxml.jackson.core.JsonFactory"));
    }

    @Test
    void hasNoStrayEntries() throws Exception {
        String expected = "dedup/client/.*\\.class|META-INF/(MANIFEST\\.MF|LICENSE|licenses/.*|maven/.*)";
        try (JarFile jar = new JarFile(jarPath().toFile())) {
            assertFalse(jar.isMultiRelease());
            assertEquals(
                    List.of(),
                    jar.stream()
                            .map(JarEntry::getName)
                            .filter(name -> !name.endsWith("/") && !name.matches(expected))
                            .toList());
        }
    }

    @Test
    void isAnAutomaticModule() throws Exception {
        ModuleDescriptor module =
                ModuleFinder.of(jarPath()).find("dedup.client").orElseThrow().descriptor();
        assertTrue(module.isAutomatic());
        try (JarFile jar = new JarFile(jarPath().toFile())) {
            assertEquals("dedup.client", jar.getManifest().getMainAttributes().getValue("Automatic-Module-Name"));
        }
    }

    @Test
    void includesTheLicences() throws Exception {
        try (JarFile jar = new JarFile(jarPath().toFile())) {
            assertEquals(Files.readString(Path.of("../../LICENSE")), text(jar, "META-INF/LICENSE"));
            assertTrue(text(jar, "META-INF/licenses/jackson-core/LICENSE").contains("Apache License"));
            assertTrue(text(jar, "META-INF/licenses/jackson-core/NOTICE").contains("Jackson"));
        }
    }

    @Test
    void theInstalledPomHasNoParentAndOnlyTestDependencies() throws Exception {
        var pom = DocumentBuilderFactory.newInstance()
                .newDocumentBuilder()
                .parse(Path.of("dependency-reduced-pom.xml").toFile());
        var xpath = XPathFactory.newInstance().newXPath();
        assertEquals("dedup-client", xpath.evaluate("/project/artifactId", pom));
        assertEquals("", xpath.evaluate("/project/parent | /project/dependencies/dependency[not(scope='test')]", pom));
    }
}
