/* Prints the system calls that the container's filter refuses, without running any.
 *
 * A second filter hands every marked call to a tracer. There is none, so the call fails with ENOSYS,
 * unless the first filter has refused it: an error number takes precedence. */
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stddef.h>
#include <stdio.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#define MARK 0x57656674
#define CALLS 448

int main(void) {
  struct sock_filter steps[] = {
      BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, args[5])),
      BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, MARK, 0, 1),
      BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_TRACE),
      BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
  };
  struct sock_fprog filter = {sizeof steps / sizeof *steps, steps};
  if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter)) {
    perror("seccomp");
    return 1;
  }
  for (long number = 0; number < CALLS; number++) {
    /* Numbers that no architecture shares. Two of them pass every filter on x86-64. */
    if (number > 334 && number < 424) continue;
    int refused = syscall(number, 0L, 0L, 0L, 0L, 0L, (long)MARK) < 0 && errno != ENOSYS;
    /* The mark would stay in its register for the calls of the C library. */
    syscall(SYS_getpid, 0L, 0L, 0L, 0L, 0L, 0L);
    if (refused) printf("call %ld=refused\n", number);
  }
  return 0;
}
