// Makes a disk slow: with this library in LD_PRELOAD, each fsync and fdatasync first sleeps for DELAY_MS.
//   cc -shared -fPIC -DDELAY_MS=30 -o slow_sync.so slow_sync.c
#include <sys/syscall.h>
#include <unistd.h>

int fsync(int file) {
  usleep(DELAY_MS * 1000);
  return syscall(SYS_fsync, file);
}

int fdatasync(int file) {
  usleep(DELAY_MS * 1000);
  return syscall(SYS_fdatasync, file);
}
