// Makes hard links fail, as they do on s3fs.
#include <errno.h>

int linkat(int old_directory, const char *old_path, int new_directory, const char *new_path, int flags) {
    errno = EOPNOTSUPP;
    return -1;
}
