package dedup.client;

import java.util.Optional;

/** What a handler is given: the claim it works under. */
public final class Work {
    private final Grant grant;
    private final Lease lease;
    private final boolean interruptOnLoss;
    private Thread worker = Thread.currentThread();
    private Problem loss;
    private boolean interruptedByLoss;

    Work(Grant grant, Lease lease, boolean interruptOnLoss) {
        this.grant = grant;
        this.lease = lease;
        this.interruptOnLoss = interruptOnLoss;
    }

    /** Its fence keeps late former owners out of other stores; {@code previous} tells of the attempt before. */
    public Grant grant() {
        return grant;
    }

    /**
     * Present while the lease is expired, until a renewal succeeds. Once the service reports the loss, it stays present and the handler's
     * thread is interrupted, unless it serves an HTTP request.
     */
    public synchronized Optional<Problem> lost() {
        return worker == null ? Optional.ofNullable(loss) : Optional.ofNullable(loss).or(lease::expiry);
    }

    /** Call it before each step that must not be done twice at once. */
    public void throwIfLost() throws LeaseLostException {
        lost().ifPresent(problem -> {
            throw new LeaseLostException(problem);
        });
    }

    synchronized void lose(Problem problem) {
        if (worker == null) return;
        loss = problem;
        interruptedByLoss = interruptOnLoss && !worker.isInterrupted();
        if (interruptedByLoss) worker.interrupt();
    }

    /** The handler has ended: nobody interrupts its thread any more. */
    synchronized void end() {
        worker = null;
        // That interrupt was for the handler alone.
        if (interruptedByLoss) Thread.interrupted();
    }
}
