package dedup.spring.web;

import jakarta.servlet.http.HttpServletResponse;
import jakarta.servlet.http.HttpServletResponseWrapper;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentSkipListSet;

/** Notes which headers the application sets. Earlier filters set theirs for each retry, so those are not stored. */
class HeaderTrackingResponse extends HttpServletResponseWrapper {
    private final Set<String> names = new ConcurrentSkipListSet<>(String.CASE_INSENSITIVE_ORDER);
    private long declaredLength = -1;
    private Locale locale;

    HeaderTrackingResponse(HttpServletResponse response) {
        super(response);
        // Redirects set this header inside the container.
        names.add("Location");
    }

    void inheritHeaders(HeaderTrackingResponse earlier) {
        names.addAll(earlier.names);
    }

    Map<String, List<String>> applicationHeaders() {
        Map<String, List<String>> headers = new HashMap<>();
        // Tomcat creates these two headers only when it commits the response.
        if (getContentType() != null) headers.put("content-type", List.of(getContentType()));
        if (locale != null) headers.put("content-language", List.of(locale.toLanguageTag()));
        for (String name : names) {
            Collection<String> values = getHeaders(name);
            if (!values.isEmpty()) headers.putIfAbsent(name.toLowerCase(Locale.ROOT), List.copyOf(values));
        }
        return headers;
    }

    /** Returns the application's {@code Content-Length}, or -1. */
    long declaredLength() {
        return declaredLength;
    }

    void forgetLength() {
        declaredLength = -1;
    }

    @Override
    public void setHeader(String name, String value) {
        super.setHeader(name, value);
        track(name, value);
    }

    @Override
    public void addHeader(String name, String value) {
        super.addHeader(name, value);
        track(name, value);
    }

    @Override
    public void setIntHeader(String name, int value) {
        setHeader(name, Integer.toString(value));
    }

    @Override
    public void addIntHeader(String name, int value) {
        addHeader(name, Integer.toString(value));
    }

    @Override
    public void setDateHeader(String name, long date) {
        super.setDateHeader(name, date);
        track(name, null);
    }

    @Override
    public void addDateHeader(String name, long date) {
        super.addDateHeader(name, date);
        track(name, null);
    }

    @Override
    public void setContentLength(int length) {
        setContentLengthLong(length);
    }

    @Override
    public void setContentLengthLong(long length) {
        super.setContentLengthLong(length);
        declaredLength = length;
    }

    @Override
    public void setLocale(Locale locale) {
        super.setLocale(locale);
        this.locale = locale;
    }

    @Override
    public void reset() {
        super.reset();
        forgetLength();
        locale = null;
    }

    private void track(String name, String value) {
        if ("Content-Length".equalsIgnoreCase(name)) {
            declaredLength = value != null && value.matches("[0-9]{1,18}") ? Long.parseLong(value) : -1;
        } else if (name != null) {
            names.add(name);
        }
    }
}
