/* Faults of one process. It is loaded before the C library.
 * CUT_TCP lists ports, each between commas, to which no connection can be made. CUT_UDP does the same for datagrams.
 * While the file HUNG_DISK exists, no sync ends. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static int is_cut(const char *variable, const struct sockaddr *to) {
    const char *ports = getenv(variable);
    if (!ports || !to || to->sa_family != AF_INET) return 0;
    char port[16];
    snprintf(port, sizeof port, ",%d,", ntohs(((const struct sockaddr_in *)to)->sin_port));
    return strstr(ports, port) != NULL;
}

int connect(int socket, __CONST_SOCKADDR_ARG to, socklen_t size) {
    if (!is_cut("CUT_TCP", to.__sockaddr__)) return syscall(SYS_connect, socket, to.__sockaddr__, size);
    errno = EHOSTUNREACH;
    return -1;
}

ssize_t sendto(int socket, const void *bytes, size_t count, int flags, __CONST_SOCKADDR_ARG to, socklen_t size) {
    if (is_cut("CUT_UDP", to.__sockaddr__)) return count;
    return syscall(SYS_sendto, socket, bytes, count, flags, to.__sockaddr__, size);
}

static int sync_file(long call, int file) {
    const char *flag = getenv("HUNG_DISK");
    while (flag && access(flag, F_OK) == 0) usleep(20000);
    return syscall(call, file);
}

int fsync(int file) { return sync_file(SYS_fsync, file); }
int fdatasync(int file) { return sync_file(SYS_fdatasync, file); }
