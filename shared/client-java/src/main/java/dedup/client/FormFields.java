package dedup.client;

import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** Reads form-encoded bodies. {@code URLDecoder} would reject broken escapes and hide invalid UTF-8. */
final class FormFields {
    private static final Pattern ESCAPE = Pattern.compile("%(\\p{XDigit}{2})");

    private FormFields() {}

    /** Returns every value of a field, or none if the body is not a form. */
    static List<byte[]> values(IdempotentEndpoint.Request request, String name) {
        String mediaType = request.first("content-type").split(";", 2)[0].strip();
        if (!mediaType.equalsIgnoreCase("application/x-www-form-urlencoded")) return List.of();
        byte[] wanted = name.getBytes(StandardCharsets.UTF_8);
        return Stream.of(new String(request.body(), StandardCharsets.ISO_8859_1).split("&"))
                .map(field -> field.split("=", 2))
                .filter(pair -> Arrays.equals(decode(pair[0]), wanted))
                .map(pair -> decode(pair.length == 2 ? pair[1] : ""))
                .toList();
    }

    private static byte[] decode(String text) {
        return ESCAPE.matcher(text.replace('+', ' '))
                .replaceAll(
                        escape -> Matcher.quoteReplacement(Character.toString(Integer.parseInt(escape.group(1), 16))))
                .getBytes(StandardCharsets.ISO_8859_1);
    }
}
