/* assertion_test.c: what a failed assertion does, as in a release build. */
#undef NDEBUG
#define NDEBUG
#include <internal/base/base.h>

#include <signal.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "tests/lib/unit.h"

enum { ASSERTION_LINE = __LINE__ + 3 };
static void require_quorum(int votes)
{
    KHO_ASSERT(votes >= 2);
}

/* A failed assertion prints its file, line, function and condition, and then aborts. */
static void failure_is_reported(void **state)
{
    (void)state;
    FILE *output = tmpfile();
    assert_non_null(output);
    require_quorum(2);
    pid_t child = fork();
    assert_true(child >= 0);
    if (child == 0) {
        prctl(PR_SET_DUMPABLE, 0); /* The test leaves no core dump. */
        dup2(fileno(output), STDERR_FILENO);
        require_quorum(1);
        _exit(0);
    }
    int status;
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_true(WIFSIGNALED(status) && WTERMSIG(status) == SIGABRT);

    char message[1024], place[64];
    rewind(output);
    assert_non_null(fgets(message, sizeof message, output));
    snprintf(place, sizeof place, "assertion_test.c:%d: require_quorum", ASSERTION_LINE);
    assert_non_null(strstr(message, place));
    assert_non_null(strstr(message, "votes >= 2"));
    fclose(output);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(failure_is_reported)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
