// Preloaded into a server, this slows its clocks, and lengthens its waits to match.
// SLOW_TIME names a file that the servers map, so that they agree on the time, and its speed can change while they run:
// see systems/slow_time.ts. With libfaketime, they would also start and warm up slowly.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000L
#define MS 1000000L
#define NEXT(name) static typeof(name) *next; if (next == NULL) next = dlsym(RTLD_NEXT, #name)

// Time runs `times` slower in each period, given in nanoseconds of the real wall clock. Periods are only added, in order
// and before they begin, so no clock jumps. The list ends with zeros.
static volatile struct { int64_t times; struct { int64_t from, until; } periods[]; } *shared;
// The wall clock minus the monotonic one. Both come from one reading, because a capped process may stall between two.
static int64_t bootedAt;

static int64_t nanosOf(const struct timespec *time) { return time->tv_sec * SECOND + time->tv_nsec; }
static struct timespec timeOf(int64_t nanos) { return (struct timespec){ nanos / SECOND, nanos % SECOND }; }

static int realClock(clockid_t clock, struct timespec *time) {
  NEXT(clock_gettime);
  return next(clock, time);
}

static int64_t realNow(clockid_t clock) {
  struct timespec time;
  realClock(clock, &time);
  return nanosOf(&time);
}

static int64_t slowed(int64_t now) {
  int64_t within = 0, from, until;
  for (int at = 0; shared && (until = shared->periods[at].until) && (from = shared->periods[at].from) < now; at++) {
    within += (now < until ? now : until) - from;
  }
  return within == 0 ? now : now - within + within / shared->times;
}

// How long a wait that begins now takes. One that crosses the start or the end of a period ends early, and is repeated.
static int64_t realWait(int64_t now, int64_t nanos) {
  for (int at = 0; shared && shared->periods[at].until; at++) {
    int64_t left = shared->periods[at].until - now;
    if (shared->periods[at].from <= now && left > nanos) return nanos < left / shared->times ? nanos * shared->times : left;
  }
  return nanos;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
  int isWall = clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE;
  int isMonotonic = clock == CLOCK_MONOTONIC || clock == CLOCK_MONOTONIC_COARSE || clock == CLOCK_MONOTONIC_RAW ||
    clock == CLOCK_BOOTTIME;
  if (shared == NULL || !(isWall || isMonotonic)) return realClock(clock, time);
  *time = timeOf(slowed(realNow(CLOCK_REALTIME)) - (isWall ? 0 : bootedAt));
  return 0;
}

int gettimeofday(struct timeval *restrict time, void *restrict zone) {
  struct timespec now;
  clock_gettime(CLOCK_REALTIME, &now);
  TIMESPEC_TO_TIMEVAL(time, &now);
  return 0;
}

int epoll_pwait(int file, struct epoll_event *events, int count, int ms, const sigset_t *mask) {
  NEXT(epoll_pwait);
  return next(file, events, count, ms <= 0 ? ms : realWait(realNow(CLOCK_REALTIME), ms * MS) / MS, mask);
}

// The deadline is on a clock that lags, so the kernel would find it past, and the engine's threads would spin.
int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *deadline) {
  NEXT(pthread_cond_timedwait);
  if (deadline->tv_sec > INT64_MAX / SECOND / 2) return next(condition, mutex, deadline);
  // The condition's clock cannot be queried, but only the wall clock has such large values.
  int64_t now = realNow(CLOCK_REALTIME), origin = nanosOf(deadline) > bootedAt / 2 ? 0 : bootedAt;
  struct timespec real = timeOf(now - origin + realWait(now, nanosOf(deadline) + origin - slowed(now)));
  return next(condition, mutex, &real);
}

__attribute__((constructor)) static void start(void) {
  int file = open(getenv("SLOW_TIME"), O_RDONLY);
  void *mapped = mmap(NULL, lseek(file, 0, SEEK_END), PROT_READ, MAP_SHARED, file, 0);
  if (mapped == MAP_FAILED) {
    perror("Cannot slow the clocks");
    _exit(1);
  }
  bootedAt = realNow(CLOCK_REALTIME) - realNow(CLOCK_MONOTONIC);
  shared = mapped;
  close(file);
}
