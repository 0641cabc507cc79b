// Makes the temporary data directory of `xcron dev --clock` a link to $KEPT_DATA, so that the node can be restarted.
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

int mkdir(const char *path, mode_t mode) {
    const char *name = strrchr(path, '/');
    if (name && strstr(name, "/xcron-dev-")) return symlink(getenv("KEPT_DATA"), path);
    return mkdirat(AT_FDCWD, path, mode);
}
