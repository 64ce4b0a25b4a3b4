package kho;

import java.util.List;

/**
 * Reports a batch in which at least one record failed. A batch is not atomic, so the other
 * records were stored or read. The code is that of the first record in doubt, or else that of the
 * first record that failed.
 */
public final class BatchException extends KhoException {
    private static final long serialVersionUID = 1;

    private final transient List<Result> results;

    private BatchException(List<Result> results, int failed, KhoException example) {
        super(example.code(), failed + " of " + results.size() + " records failed; for example, "
                + example.getMessage());
        this.results = results;
    }

    static boolean isFailure(Result result) {
        return !result.isOk() && !result.isAbsent();
    }

    static BatchException of(List<Result> results) {
        List<Result> failed = results.stream().filter(BatchException::isFailure).toList();
        KhoException example = failed.stream()
                .flatMap(result -> result.error().stream())
                .filter(InDoubtException.class::isInstance)
                .findFirst()
                .orElseGet(() -> failed.get(0).error().orElseThrow());
        return new BatchException(results, failed.size(), example);
    }

    /** Returns the result of every record, in the order of the batch. They are not serialised. */
    public List<Result> results() {
        return results == null ? List.of() : results;
    }

    /** Returns the writes that are in doubt, in the order of the batch. */
    public List<InDoubtWrite> inDoubt() {
        return results().stream()
                .flatMap(result -> result.error().stream())
                .filter(InDoubtException.class::isInstance)
                .map(error -> ((InDoubtException) error).write())
                .toList();
    }
}
