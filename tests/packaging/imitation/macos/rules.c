/* Rules of macOS's kernel that Linux does not have, as a library for LD_PRELOAD. run.py builds it.
 * They were read in Apple's source of xnu: in_pcbbind, sogetoptlock, uipc_usrreq.c. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#define REAL(name) ((typeof(&name))dlsym(RTLD_NEXT, #name))
#define FAIL(number, result) (errno = (number), (result))

/* --- There is no /proc. psutil, which has other sources there, reads it as /./proc. */

int shows_proc = 0; /* set while psutil is imported */

static bool is_hidden(const char *path) {
    return !shows_proc && path && strncmp(path, "/proc", 5) == 0 && (path[5] == '/' || path[5] == 0);
}

#define HIDE(type, failure, name, parameters, arguments) \
    type name parameters { return is_hidden(path) ? FAIL(ENOENT, failure) : REAL(name) arguments; }

HIDE(DIR *, NULL, opendir, (const char *path), (path))
HIDE(int, -1, access, (const char *path, int mode), (path, mode))
HIDE(int, -1, stat64, (const char *path, struct stat64 *found), (path, found))
HIDE(int, -1, lstat64, (const char *path, struct stat64 *found), (path, found))
HIDE(ssize_t, -1, readlink, (const char *path, char *target, size_t size), (path, target, size))

int open64(const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    mode_t mode = va_arg(rest, mode_t);
    va_end(rest);
    return is_hidden(path) ? FAIL(ENOENT, -1) : REAL(open64)(path, flags, mode);
}

/* --- The id of the boot has another source. */

int sysctlbyname(const char *name, char *value, size_t *size, void *, size_t) {
    FILE *file = strcmp(name, "kern.bootsessionuuid") ? NULL : fopen("/proc/sys/kernel/random/boot_id", "r");
    if (!file) return FAIL(ENOENT, -1);
    bool is_read = *size > 36 && fgets(value, 37, file);
    fclose(file);
    *size = 37;
    return is_read ? 0 : FAIL(ENOMEM, -1);
}

/* --- Sockets */

static int option(int descriptor, int name) {
    int value = 0;
    socklen_t size = sizeof value;
    REAL(getsockopt)(descriptor, SOL_SOCKET, name, &value, &size);
    return value;
}

static void set_option(int descriptor, int name, int value) {
    setsockopt(descriptor, SOL_SOCKET, name, &value, sizeof value);
}

static bool is_too_long(const struct sockaddr *address) {
    return address->sa_family == AF_UNIX && strnlen(((const struct sockaddr_un *)address)->sun_path, 108) > 103;
}

static bool is_other_loopback(const struct sockaddr *address) {
    uint32_t host = address->sa_family == AF_INET ? ntohl(((const struct sockaddr_in *)address)->sin_addr.s_addr) : 0;
    return host >> 24 == 127 && host != INADDR_LOOPBACK;
}

/* SO_REUSEADDR allows no second socket at an address, even if the first never listens. Linux does the same if the first
 * lacks the option. So it is taken away, until the socket listens and hands it on to its connections. */
int bind(int descriptor, __CONST_SOCKADDR_ARG address, socklen_t size) {
    if (is_too_long(address.__sockaddr__)) return FAIL(ENAMETOOLONG, -1);
    if (is_other_loopback(address.__sockaddr__)) return FAIL(EADDRNOTAVAIL, -1);
    int reuses = option(descriptor, SO_REUSEADDR);
    set_option(descriptor, SO_REUSEADDR, 0);
    int result = REAL(bind)(descriptor, address, size);
    if (result == 0 || !reuses) return result;
    set_option(descriptor, SO_REUSEADDR, 1); /* connections that have ended are not in the way */
    result = REAL(bind)(descriptor, address, size);
    set_option(descriptor, SO_REUSEADDR, 0);
    return result;
}

int listen(int descriptor, int backlog) {
    set_option(descriptor, SO_REUSEADDR, 1);
    return REAL(listen)(descriptor, backlog < 128 ? backlog : 128); /* kern.ipc.somaxconn */
}

int getsockopt(int descriptor, int level, int name, void *value, socklen_t *size) {
    if (level == SOL_SOCKET && (name == SO_ACCEPTCONN || name == SO_PEERCRED)) return FAIL(ENOPROTOOPT, -1);
    if (level == 0 && name == 2 && option(descriptor, SO_DOMAIN) == AF_UNIX) { /* SOL_LOCAL, LOCAL_PEERPID */
        *size = sizeof(pid_t);
        return REAL(getsockopt)(descriptor, SOL_SOCKET, SO_PEERCRED, value, size);
    }
    return REAL(getsockopt)(descriptor, level, name, value, size);
}

/* Unix sockets buffer 8 KB. Linux doubles what it is asked for. */
static int narrowed(int descriptor) {
    if (descriptor >= 0 && option(descriptor, SO_DOMAIN) == AF_UNIX) set_option(descriptor, SO_SNDBUF, 4096);
    return descriptor;
}

int socket(int family, int kind, int protocol) { return narrowed(REAL(socket)(family, kind, protocol)); }

int accept4(int descriptor, __SOCKADDR_ARG address, socklen_t *size, int flags) {
    return narrowed(REAL(accept4)(descriptor, address, size, flags));
}

/* Only Unix sockets have inodes. */
int fstat64(int descriptor, struct stat64 *found) {
    int result = REAL(fstat64)(descriptor, found);
    if (result == 0 && S_ISSOCK(found->st_mode) && option(descriptor, SO_DOMAIN) != AF_UNIX) found->st_ino = 0;
    return result;
}

/* --- A Python that was built with a glibc before 2.33 calls these in place of stat, lstat and fstat. */

int __xstat64(int, const char *path, struct stat64 *found) { return stat64(path, found); }
int __lxstat64(int, const char *path, struct stat64 *found) { return lstat64(path, found); }
int __fxstat64(int, int descriptor, struct stat64 *found) { return fstat64(descriptor, found); }
