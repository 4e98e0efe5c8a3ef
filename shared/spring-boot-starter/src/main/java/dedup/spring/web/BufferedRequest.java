package dedup.spring.web;

import jakarta.servlet.ReadListener;
import jakarta.servlet.ServletInputStream;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletRequestWrapper;
import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.URLDecoder;
import java.nio.charset.Charset;
import java.nio.charset.StandardCharsets;
import java.util.Collections;
import java.util.Enumeration;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import org.springframework.util.LinkedMultiValueMap;
import org.springframework.util.MultiValueMap;
import org.springframework.util.StringUtils;

/** Serves a body that has already been read, as a stream, a reader or form parameters. */
final class BufferedRequest extends HttpServletRequestWrapper {
    private final byte[] body;
    private final ServletInputStream stream;
    private BufferedReader reader;
    private MultiValueMap<String, String> form;

    BufferedRequest(HttpServletRequest request, byte[] body) {
        super(request);
        this.body = body;
        this.stream = new BodyStream();
    }

    static boolean isForm(HttpServletRequest request) {
        return StringUtils.startsWithIgnoreCase(request.getContentType(), "application/x-www-form-urlencoded");
    }

    @Override
    public ServletInputStream getInputStream() {
        return stream;
    }

    @Override
    public BufferedReader getReader() {
        if (reader == null) reader = new BufferedReader(new InputStreamReader(stream, charset()));
        return reader;
    }

    @Override
    public String getParameter(String name) {
        String fromQuery = super.getParameter(name);
        return fromQuery != null ? fromQuery : form().getFirst(name);
    }

    @Override
    public String[] getParameterValues(String name) {
        List<String> values = form().get(name);
        String[] fromQuery = super.getParameterValues(name);
        return values == null
                ? fromQuery
                : StringUtils.concatenateStringArrays(fromQuery, values.toArray(String[]::new));
    }

    @Override
    public Enumeration<String> getParameterNames() {
        return Collections.enumeration(getParameterMap().keySet());
    }

    /** Not cached, because a forward can add query parameters. */
    @Override
    public Map<String, String[]> getParameterMap() {
        Map<String, String[]> parameters = new LinkedHashMap<>(super.getParameterMap());
        form().keySet().forEach(name -> parameters.put(name, getParameterValues(name)));
        return Collections.unmodifiableMap(parameters);
    }

    private MultiValueMap<String, String> form() {
        if (form == null) form = isForm(this) && getMethod().equals("POST") ? parseForm() : new LinkedMultiValueMap<>();
        return form;
    }

    private MultiValueMap<String, String> parseForm() {
        MultiValueMap<String, String> fields = new LinkedMultiValueMap<>();
        Charset charset = charset();
        for (String field : new String(body, charset).split("&")) {
            String[] pair = field.split("=", 2);
            try {
                String value = pair.length == 2 ? URLDecoder.decode(pair[1], charset) : "";
                if (!pair[0].isEmpty()) fields.add(URLDecoder.decode(pair[0], charset), value);
            } catch (IllegalArgumentException malformed) {
                // Tomcat 10 also skips a field with a broken escape.
            }
        }
        return fields;
    }

    private Charset charset() {
        String name = getCharacterEncoding();
        return name != null && Charset.isSupported(name) ? Charset.forName(name) : StandardCharsets.ISO_8859_1;
    }

    private final class BodyStream extends ServletInputStream {
        private final ByteArrayInputStream bytes = new ByteArrayInputStream(body);

        @Override
        public int read() {
            return bytes.read();
        }

        @Override
        public int read(byte[] buffer, int offset, int length) {
            return length == 0 ? 0 : bytes.read(buffer, offset, length);
        }

        @Override
        public int available() {
            return bytes.available();
        }

        @Override
        public boolean isFinished() {
            return bytes.available() == 0;
        }

        @Override
        public boolean isReady() {
            return true;
        }

        @Override
        public void setReadListener(ReadListener listener) {
            getAsyncContext().start(() -> {
                try {
                    if (!isFinished()) listener.onDataAvailable();
                    if (isFinished()) listener.onAllDataRead();
                } catch (IOException | RuntimeException error) {
                    listener.onError(error);
                }
            });
        }
    }
}
