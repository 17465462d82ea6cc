// Emulates up to three storage devices below a process (LD_PRELOAD). docs/reference/benchmark-method.md describes the cost model.
//
//   EMULATED_DEVICES        lines of "DEVICE GLOB"; a file is on the device of the first glob that matches its path
//   EMULATED_DEVICES_STATE  a file that holds `struct shared`; src/tiers/devices.rs creates, reads and writes it
//
// All processes that map the file share the speeds and the counters. They share the queues only if the file says so.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

enum { MAX_DEVICES = 3, MAX_MOUNTS = 8, MAX_DESCRIPTORS = 1 << 16 };
static const int64_t SECOND = 1000000000;
// An idle device may catch up by this many nanoseconds. Sleeping for microseconds would measure the scheduler.
static const int64_t IDLE_CREDIT = 2000000;

struct device {
    // A device without IOPS or bandwidth delays nothing.
    _Atomic int64_t iops, megabytes_per_second, latency_nanos;
    _Atomic uint64_t reads, read_bytes, written_bytes;
    _Atomic int64_t busy_until;
};

struct shared {
    _Atomic uint64_t shares_queues;
    struct device devices[MAX_DEVICES];
    // The part of all devices' read_bytes that came from files opened with O_DIRECT.
    _Atomic uint64_t direct_read_bytes;
};

struct mount {
    unsigned device;
    char glob[256];
};

struct descriptor {
    struct device *_Atomic device;
    _Atomic int64_t next_offset;
    _Atomic bool is_direct;
};

static struct shared *shared;
static struct mount mounts[MAX_MOUNTS];
static int mount_count;
static _Atomic int64_t own_busy_until[MAX_DEVICES];
static struct descriptor descriptors[MAX_DESCRIPTORS];

// Declares `next`, the function that the wrapper hides.
#define NEXT(name)                                                                                                     \
    static __typeof__(name) *_Atomic cached;                                                                           \
    __typeof__(name) *next = cached;                                                                                   \
    if (!next) cached = next = dlsym(RTLD_NEXT, #name)

static void fail(const char *attempt) {
    fprintf(stderr, "emulated devices: cannot %s\n", attempt);
    _exit(EXIT_FAILURE);
}

[[gnu::constructor]] static void configure(void) {
    const char *lines = getenv("EMULATED_DEVICES"), *state = getenv("EMULATED_DEVICES_STATE");
    if (!lines || !state) fail("start without EMULATED_DEVICES and EMULATED_DEVICES_STATE");
    int fd = open(state, O_RDWR | O_CLOEXEC);
    if (fd < 0) fail("open the state file");
    shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (shared == MAP_FAILED) fail("map the state file");
    close(fd);
    while (*lines) {
        if (mount_count == MAX_MOUNTS) fail("take so many lines in EMULATED_DEVICES");
        struct mount *mount = &mounts[mount_count++];
        int length = 0;
        if (sscanf(lines, "%u %255s %n", &mount->device, mount->glob, &length) != 2 || mount->device >= MAX_DEVICES)
            fail("parse EMULATED_DEVICES");
        lines += length;
    }
}

static struct descriptor *descriptor_of(int fd) { return fd >= 0 && fd < MAX_DESCRIPTORS ? &descriptors[fd] : NULL; }

static int track(int fd, const char *path, int flags) {
    if (fd < 0) return fd;
    struct device *found = NULL;
    for (int i = 0; i < mount_count && !found; i++)
        if (fnmatch(mounts[i].glob, path, 0) == 0) found = &shared->devices[mounts[i].device];
    struct descriptor *descriptor = descriptor_of(fd);
    if (descriptor) {
        descriptor->next_offset = -1;
        descriptor->is_direct = (flags & O_DIRECT) != 0;
        descriptor->device = found;
    } else if (found) {
        fail("track so many open files");
    }
    return fd;
}

static void forget(int fd) {
    struct descriptor *descriptor = descriptor_of(fd);
    if (descriptor) descriptor->device = NULL;
}

// Queues a request behind the earlier ones and sleeps until the device has served it.
static void serve(struct device *device, size_t bytes, bool seeks) {
    int64_t iops = device->iops, megabytes = device->megabytes_per_second, latency = device->latency_nanos;
    if (!iops || !megabytes) return;
    int64_t nanos = (int64_t)bytes * 1000 / megabytes;
    if (seeks && nanos < SECOND / iops) nanos = SECOND / iops;
    _Atomic int64_t *busy_until = shared->shares_queues ? &device->busy_until : &own_busy_until[device - shared->devices];
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    int64_t now = time.tv_sec * SECOND + time.tv_nsec, earliest = now - IDLE_CREDIT;
    int64_t before = *busy_until, done;
    do {
        done = (before > earliest ? before : earliest) + nanos;
    } while (!atomic_compare_exchange_weak(busy_until, &before, done));
    // Latency does not occupy the device, so concurrent reads overlap it.
    if (seeks && done < now + latency) done = now + latency;
    if (done <= now) return;
    time = (struct timespec){.tv_sec = done / SECOND, .tv_nsec = done % SECOND};
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &time, NULL) == EINTR) {
    }
}

static void charge_read(int fd, size_t bytes, int64_t offset) {
    struct descriptor *descriptor = descriptor_of(fd);
    struct device *device = descriptor ? descriptor->device : NULL;
    if (!device) return;
    bool seeks = atomic_exchange(&descriptor->next_offset, offset + (int64_t)bytes) != offset;
    device->reads += seeks;
    device->read_bytes += bytes;
    if (descriptor->is_direct) shared->direct_read_bytes += bytes;
    serve(device, bytes, seeks);
}

static void charge_write(int fd, size_t bytes) {
    struct descriptor *descriptor = descriptor_of(fd);
    struct device *device = descriptor ? descriptor->device : NULL;
    if (!device) return;
    device->written_bytes += bytes;
    serve(device, bytes, false);
}

#define WRAP_OPEN(name)                                                                                                \
    int name(const char *path, int flags, ...) {                                                                       \
        NEXT(name);                                                                                                    \
        va_list arguments;                                                                                             \
        va_start(arguments, flags);                                                                                    \
        mode_t mode = (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE ? va_arg(arguments, mode_t) : 0;           \
        va_end(arguments);                                                                                             \
        return track(next(path, flags, mode), path, flags);                                                            \
    }
WRAP_OPEN(open)
WRAP_OPEN(open64)

#define WRAP_PREAD(name, offset_type)                                                                                  \
    ssize_t name(int fd, void *buffer, size_t bytes, offset_type offset) {                                             \
        NEXT(name);                                                                                                    \
        charge_read(fd, bytes, offset);                                                                                \
        return next(fd, buffer, bytes, offset);                                                                        \
    }
WRAP_PREAD(pread, off_t)
WRAP_PREAD(pread64, off64_t)

#define WRAP_PWRITE(name, offset_type)                                                                                 \
    ssize_t name(int fd, const void *buffer, size_t bytes, offset_type offset) {                                       \
        NEXT(name);                                                                                                    \
        charge_write(fd, bytes);                                                                                       \
        return next(fd, buffer, bytes, offset);                                                                        \
    }
WRAP_PWRITE(pwrite, off_t)
WRAP_PWRITE(pwrite64, off64_t)

ssize_t write(int fd, const void *buffer, size_t bytes) {
    NEXT(write);
    charge_write(fd, bytes);
    return next(fd, buffer, bytes);
}

int close(int fd) {
    NEXT(close);
    forget(fd);
    return next(fd);
}

// RocksDB passes some descriptors to fdopen, and glibc closes those without calling `close`.
int fclose(FILE *stream) {
    NEXT(fclose);
    forget(fileno(stream));
    return next(stream);
}
