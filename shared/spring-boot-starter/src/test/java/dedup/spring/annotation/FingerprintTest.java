package dedup.spring.annotation;

import static org.assertj.core.api.Assertions.assertThat;

import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

class FingerprintTest {
    /** Like the JSON trees of other libraries. */
    static class Tree {
        private final String json;

        Tree(String json) {
            this.json = json;
        }

        public int getSize() {
            return 1;
        }

        @Override
        public String toString() {
            return json;
        }
    }

    static class Fluent {
        private final int amount;

        Fluent(int amount) {
            this.amount = amount;
        }

        public boolean isValid() {
            return amount > 0;
        }
    }

    static class Bean {
        private final int amount = 1;
        private final long receivedAtNs = System.nanoTime();

        public int getAmount() {
            return amount;
        }
    }

    @Test
    void hashesTheContentOfObjectsWhoseGettersHideIt() {
        assertDiffer(new Tree("{\"amount\":1}"), new Tree("{\"amount\":999}"));
        assertDiffer(List.of(new Tree("[1]")), List.of(new Tree("[999]")));
        assertDiffer(new Fluent(1), new Fluent(999));
        assertThat(Fingerprint.of(new Tree("{\"b\":2, \"a\":1}")).current())
                .isEqualTo(Fingerprint.of(Map.of("a", 1, "b", 2)).current());
    }

    @Test
    void keepsTheFingerprintOfAnOrdinaryBean() {
        assertThat(Fingerprint.of(new Bean())).isEqualTo(Fingerprint.of(Map.of("amount", 1)));
        assertThat(Fingerprint.of(new Bean()).former()).isNull();
    }

    private static void assertDiffer(Object first, Object second) {
        assertThat(Fingerprint.of(first).current())
                .isNotEqualTo(Fingerprint.of(second).current());
        assertThat(Fingerprint.of(first).former())
                .isNotNull()
                .isEqualTo(Fingerprint.of(second).former());
    }
}
