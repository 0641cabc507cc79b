/* Kills the process just before its CRASH_AT-th step. A step is a rename, or the removal of a directory or of a segment of a log.
 * It is loaded before the C library. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static void step(void) {
    static atomic_int steps;
    if (++steps == atoi(getenv("CRASH_AT"))) kill(getpid(), SIGKILL);
}

int rename(const char *from, const char *to) {
    step();
    return syscall(SYS_renameat2, AT_FDCWD, from, AT_FDCWD, to, 0);
}

int unlinkat(int directory, const char *name, int flags) {
    if ((flags & AT_REMOVEDIR && directory == AT_FDCWD) || strstr(name, "segment-")) step();
    return syscall(SYS_unlinkat, directory, name, flags);
}
