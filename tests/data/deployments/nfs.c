/* A library for LD_PRELOAD that applies the rules of Linux's NFS client to a local file system. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/syscall.h>
#include <unistd.h>

/* More than a node without clients opens. */
#define DESCRIPTORS 256

/* An exclusive lock needs write access, and a shared one read access. */
int flock(int fd, int operation) {
    int access = fcntl(fd, F_GETFL) & O_ACCMODE;
    if (((operation & LOCK_EX) && access == O_RDONLY) || ((operation & LOCK_SH) && access == O_WRONLY)) {
        errno = EBADF;
        return -1;
    }
    return (int)syscall(SYS_flock, fd, operation);
}

static int path_of(int fd, char path[PATH_MAX]) {
    char link[32];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    memset(path, 0, PATH_MAX);
    return readlink(link, path, PATH_MAX - 1) > 0;
}

static int has_open_file(int parent, const char *name) {
    char directory[PATH_MAX], file[PATH_MAX];
    int own = openat(parent, name, O_PATH | O_CLOEXEC);
    int is_known = path_of(own, directory);
    close(own);
    size_t length = strlen(directory);
    for (int fd = 0; is_known && fd < DESCRIPTORS; fd++) {
        if (path_of(fd, file) && strncmp(file, directory, length) == 0 && file[length] == '/') {
            return 1;
        }
    }
    return 0;
}

/* A deleted file stays in its directory, under another name, until it is closed. */
int unlinkat(int parent, const char *name, int flags) {
    if ((flags & AT_REMOVEDIR) && has_open_file(parent, name)) {
        errno = ENOTEMPTY;
        return -1;
    }
    return (int)syscall(SYS_unlinkat, parent, name, flags);
}
