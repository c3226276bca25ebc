// Preloaded into a server, this counts and delays its syncs: fsync, fdatasync, and pwrite to a file opened with O_DSYNC.
// Bun makes system calls without libc, so a seccomp filter turns these three into signals, which takes microseconds.
// SLOW_SYNCS names a file that the servers map, so that the delay can change while they run: see systems/slow_syncs.ts.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <signal.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <ucontext.h>
#include <unistd.h>

#if defined(__x86_64__)
#define ARGUMENT(machine, n) (machine)->gregs[(int[]){ REG_RDI, REG_RSI, REG_RDX, REG_R10 }[n]]
#define RESULT(machine) (machine)->gregs[REG_RAX]
#elif defined(__aarch64__)
#define ARGUMENT(machine, n) (machine)->regs[n]
#define RESULT(machine) (machine)->regs[0]
#endif

// As the unused sixth argument, this lets the handler's own call pass the filter.
#define PASS 0x51075c5

static struct { volatile uint32_t delayMicros; uint32_t syncs; } *shared;

static void onCall(int signal, siginfo_t *info, void *context) {
  mcontext_t *machine = &((ucontext_t *)context)->uc_mcontext;
  int savedErrno = errno, call = info->si_syscall, file = ARGUMENT(machine, 0);
  long result = syscall(call, file, ARGUMENT(machine, 1), ARGUMENT(machine, 2), ARGUMENT(machine, 3), 0, PASS);
  RESULT(machine) = result < 0 ? -errno : result;
  if (result >= 0 && (call != SYS_pwrite64 || fcntl(file, F_GETFL) & O_DSYNC)) {
    __atomic_add_fetch(&shared->syncs, 1, __ATOMIC_RELAXED);
    uint32_t micros = shared->delayMicros;
    struct timespec left = { micros / 1000000, micros % 1000000 * 1000 };
    while (micros > 0 && nanosleep(&left, &left) != 0 && errno == EINTR);
  }
  errno = savedErrno;
}

// Bun would replace the handler with its own, which makes the calls fail.
int sigaction(int signal, const struct sigaction *action, struct sigaction *before) {
  static typeof(sigaction) *next;
  if (next == NULL) next = dlsym(RTLD_NEXT, "sigaction");
  return next(signal, signal == SIGSYS && action != NULL && action->sa_sigaction != onCall ? NULL : action, before);
}

__attribute__((constructor)) static void start(void) {
  struct sock_filter rules[] = {
    BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_pwrite64, 0, 3),
    BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, args[5])),
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, PASS, 1, 0),
    BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_TRAP),
    BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
  };
  struct sock_fprog filter = { sizeof rules / sizeof *rules, rules };
  struct sigaction action = { .sa_sigaction = onCall, .sa_flags = SA_SIGINFO };
  int file = open(getenv("SLOW_SYNCS"), O_RDWR);
  shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
  if (
    shared == MAP_FAILED || sigaction(SIGSYS, &action, NULL) != 0 || prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0 ||
    // Without this flag, some kernels slow down a filtered process to mitigate speculative execution.
    syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_SPEC_ALLOW, &filter) != 0
  ) {
    perror("Cannot delay syncs");
    _exit(1);
  }
  close(file);
}
