package dedup.spring.web;

import jakarta.servlet.ServletException;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.Part;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.net.URLDecoder;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import java.util.StringJoiner;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.springframework.util.StringUtils;
import org.springframework.web.multipart.MultipartResolver;

/** Reads a request's body for the fingerprint, and keeps it available to the application. */
final class RequestReader {
    private static final Pattern BOUNDARY = Pattern.compile("(?i);\\s*boundary\\s*=\\s*(?:\"([^\"]+)\"|([^;\\s]+))");
    private static final Pattern WORD_START = Pattern.compile("\\b[a-z]");

    /** The request to pass on, and the bytes that stand for its body. */
    record Content(HttpServletRequest request, byte[] body) {}

    private final int bytesMax;
    private final boolean webhook;
    private final MultipartResolver multipartResolver;

    /** @param multipartResolver null if the application has none */
    RequestReader(DedupHttpProperties properties, MultipartResolver multipartResolver) {
        this.bytesMax = (int) properties.maxRequestSize().toBytes();
        this.webhook = properties.isWebhook();
        this.multipartResolver = multipartResolver;
    }

    Content read(HttpServletRequest request) throws IOException, RejectedRequestException {
        requireFits(request.getContentLengthLong());
        Optional<Collection<Part>> parts = parts(request);
        if (parts.isPresent()) return new Content(request, encodeParts(request, parts.get()));

        byte[] body = request.getInputStream().readNBytes(bytesMax + 1);
        requireFits(body.length);
        if (body.length == 0 && request.getContentLengthLong() != 0 && BufferedRequest.isForm(request)) {
            // An earlier filter, such as the CSRF check, has consumed the body by reading a parameter.
            return new Content(request, encodeParameters(request));
        }
        return new Content(new BufferedRequest(request, body), body);
    }

    /** Lets the container parse an upload, which it cannot do once the body has been read. */
    private Optional<Collection<Part>> parts(HttpServletRequest request) throws RejectedRequestException {
        boolean upload = StringUtils.startsWithIgnoreCase(request.getContentType(), "multipart/form-data")
                || (multipartResolver != null && multipartResolver.isMultipart(request));
        if (!upload) return Optional.empty();
        try {
            return Optional.of(request.getParts());
        } catch (IllegalStateException refused) {
            // Without a cause, the servlet has no multipart configuration and reads the body itself.
            if (refused.getCause() == null) return Optional.empty();
            throw new RejectedRequestException(413, "body-too-large", "The upload exceeds the server's limits");
        } catch (IOException | ServletException malformed) {
            throw new RejectedRequestException(400, "body-unreadable", "The multipart body cannot be read");
        }
    }

    /** Restores the body as browsers and curl write it, so that the fingerprint usually equals the proxy's. */
    private byte[] encodeParts(HttpServletRequest request, Collection<Part> parts)
            throws IOException, RejectedRequestException {
        Matcher boundary = BOUNDARY.matcher(request.getContentType());
        String delimiter = "--" + (boundary.find() ? boundary.group(boundary.group(1) == null ? 2 : 1) : "");
        ByteArrayOutputStream body = new ByteArrayOutputStream();
        for (Part part : parts) {
            StringBuilder head = new StringBuilder(delimiter).append("\r\n");
            for (String name : part.getHeaderNames()) {
                String capitalized =
                        WORD_START.matcher(name).replaceAll(first -> StringUtils.capitalize(first.group()));
                part.getHeaders(name).forEach(value -> head.append(capitalized + ": " + value + "\r\n"));
            }
            body.writeBytes(utf8(head + "\r\n"));
            requireFits(body.size() + part.getSize());
            try (InputStream content = part.getInputStream()) {
                content.transferTo(body);
            }
            body.writeBytes(utf8("\r\n"));
        }
        body.writeBytes(utf8(delimiter + "--\r\n"));
        return body.toByteArray();
    }

    private byte[] encodeParameters(HttpServletRequest request) throws RejectedRequestException {
        StringJoiner form = new StringJoiner("&");
        // The container lists the query's values first. They are no part of a delivery id.
        List<String> inQuery = webhook ? queryNames(request) : List.of();
        request.getParameterMap()
                .forEach((name, values) -> Stream.of(values)
                        .skip(Collections.frequency(inQuery, name))
                        .forEach(value -> form.add(escape(name) + "=" + escape(value))));
        if (request.getContentLengthLong() < 0) requireFits(form.length());
        return utf8(form.toString());
    }

    private static List<String> queryNames(HttpServletRequest request) {
        List<String> names = new ArrayList<>();
        for (String field : StringUtils.delimitedListToStringArray(request.getQueryString(), "&")) {
            try {
                names.add(URLDecoder.decode(field.split("=", 2)[0], StandardCharsets.UTF_8));
            } catch (IllegalArgumentException malformed) {
                // The container has also skipped a field with a broken escape.
            }
        }
        return names;
    }

    private void requireFits(long bytes) throws RejectedRequestException {
        if (bytes > bytesMax) {
            throw new RejectedRequestException(
                    413, "body-too-large", "The request body exceeds " + bytesMax + " bytes");
        }
    }

    private static String escape(String text) {
        return URLEncoder.encode(text == null ? "" : text, StandardCharsets.UTF_8);
    }

    private static byte[] utf8(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }
}
