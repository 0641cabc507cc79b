/* A slow disk for one process. It is loaded before the C library.
 * While the file SLOW_DISK exists, every sync takes 700 ms longer. */
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int slow_sync(long call, int file) {
    if (access(getenv("SLOW_DISK"), F_OK) == 0) usleep(700000);
    return syscall(call, file);
}

int fsync(int file) { return slow_sync(SYS_fsync, file); }
int fdatasync(int file) { return slow_sync(SYS_fdatasync, file); }
