package dedup.spring.web;

import dedup.client.IdempotentEndpoint.Response;
import jakarta.servlet.ServletOutputStream;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.io.PrintWriter;
import java.util.List;
import java.util.Map;
import org.springframework.util.Assert;

/** Records the application's response. The status and headers go to the real response at once, and the body later. */
final class RecordedResponse extends HeaderTrackingResponse {
    private final int bytesMax;
    private final RecordedBody body;
    private boolean usesStream;
    private PrintWriter writer;
    private String writerCharset;
    private boolean hasStatus;
    private boolean error;

    RecordedResponse(HttpServletResponse response, int bytesMax) {
        super(response);
        this.bytesMax = bytesMax;
        this.body = new RecordedBody(response, bytesMax);
    }

    /** The error page keeps the application's headers, and replaces its body. */
    RecordedResponse forErrorPage(HttpServletResponse response) {
        RecordedResponse page = new RecordedResponse(response, bytesMax);
        page.inheritHeaders(this);
        return page;
    }

    RecordedBody body() {
        return body;
    }

    /** Whether the application left the body to the container's error page. */
    boolean isError() {
        return error;
    }

    /** Whether the application set neither a status nor a body. */
    boolean isBlank() {
        return !hasStatus && getStatus() == SC_OK && body.size() == 0;
    }

    boolean isTruncated() {
        return body.size() < declaredLength() && getStatus() != SC_NO_CONTENT && getStatus() != SC_NOT_MODIFIED;
    }

    Response toResponse() {
        Map<String, List<String>> headers = applicationHeaders();
        return body.bytes()
                .map(bytes -> new Response(getStatus(), headers, bytes))
                .orElseGet(() -> Replies.notStored(getStatus()));
    }

    @Override
    public void setStatus(int status) {
        super.setStatus(status);
        hasStatus = true;
    }

    @Override
    public void sendError(int status) throws IOException {
        super.sendError(status);
        error = true;
        dropBody();
    }

    @Override
    public void sendError(int status, String message) throws IOException {
        super.sendError(status, message);
        error = true;
        dropBody();
    }

    @Override
    public void sendRedirect(String location) throws IOException {
        super.sendRedirect(location);
        dropBody();
    }

    @Override
    public ServletOutputStream getOutputStream() {
        Assert.state(writer == null, "getWriter() has already been called for this response");
        usesStream = true;
        return body;
    }

    @Override
    public PrintWriter getWriter() throws IOException {
        Assert.state(!usesStream, "getOutputStream() has already been called for this response");
        if (writer == null) {
            writerCharset = getCharacterEncoding();
            writer = new PrintWriter(new BodyWriter(body, writerCharset));
            keepWriterCharset();
        }
        return writer;
    }

    @Override
    public void setContentType(String type) {
        super.setContentType(type);
        keepWriterCharset();
    }

    @Override
    public void setCharacterEncoding(String charset) {
        if (writer == null) super.setCharacterEncoding(charset);
    }

    @Override
    public void flushBuffer() throws IOException {
        body.flush();
    }

    @Override
    public void resetBuffer() {
        super.resetBuffer();
        body.discard(false);
    }

    @Override
    public void reset() {
        super.reset();
        body.discard(false);
        usesStream = false;
        writer = null;
        hasStatus = false;
    }

    private void keepWriterCharset() {
        if (writer != null) super.setCharacterEncoding(writerCharset);
    }

    private void dropBody() {
        body.discard(true);
        forgetLength();
    }
}
