package dedup.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Set;
import java.util.stream.Stream;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

class PublicApiTest {
    static Stream<Path> listings() throws IOException {
        return Files.list(Path.of("../../tests/compatibility/java-api"));
    }

    @ParameterizedTest
    @MethodSource("listings")
    void keepsTheApiOfEarlierVersions(Path listing) throws Exception {
        Set<String> current = PublicApi.list();
        List<String> earlier = Files.readAllLines(listing);
        assertFalse(earlier.isEmpty(), listing + " is empty");
        List<String> missing =
                earlier.stream().filter(line -> !current.contains(line)).toList();
        assertEquals(List.of(), missing, "removed or changed since " + listing.getFileName());
    }
}
