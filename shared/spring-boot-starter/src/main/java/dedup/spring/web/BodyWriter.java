package dedup.spring.web;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.io.OutputStreamWriter;
import java.io.Writer;

/** Encodes text without buffering it, so that the body always has everything that the application wrote. */
final class BodyWriter extends Writer {
    private final OutputStream body;
    private final ByteArrayOutputStream encoded = new ByteArrayOutputStream();
    /** Keeps the first half of a surrogate pair between writes. */
    private final Writer encoder;

    BodyWriter(OutputStream body, String charset) throws IOException {
        this.body = body;
        this.encoder = new OutputStreamWriter(encoded, charset);
    }

    @Override
    public void write(char[] text, int offset, int length) throws IOException {
        encoded.reset();
        encoder.write(text, offset, length);
        encoder.flush();
        encoded.writeTo(body);
    }

    @Override
    public void flush() throws IOException {
        body.flush();
    }

    @Override
    public void close() throws IOException {
        body.close();
    }
}
