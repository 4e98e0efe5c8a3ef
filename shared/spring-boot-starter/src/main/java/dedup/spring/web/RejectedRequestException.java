package dedup.spring.web;

import dedup.client.IdempotentEndpoint.Response;

/** The filter rejects the request before it claims the key. */
final class RejectedRequestException extends Exception {
    private static final long serialVersionUID = 1;

    private final Response response;

    RejectedRequestException(int status, String code, String title) {
        super(title);
        this.response = Replies.problem(status, code, title);
    }

    Response response() {
        return response;
    }
}
