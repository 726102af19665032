// A slow link for kernels without netem: returns every IPv4 packet of a TUN device after a delay, with source and
// destination swapped, which leaves its checksums valid. A neighbour's address then leads to this host's own ports.
//   reflector DEVICE MICROSECONDS     driven by benches/peers.sh
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

enum { SLOTS = 1 << 15, MTU = 1500 };
static struct packet { int64_t due; ssize_t length; uint32_t words[MTU / 4]; } ring[SLOTS];

static int64_t now_us(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000LL + now.tv_nsec / 1000;
}

int main(int argc, char **argv) {
    if (argc != 3) return fputs("usage: reflector DEVICE MICROSECONDS\n", stderr), 2;
    struct ifreq device = {.ifr_flags = IFF_TUN | IFF_NO_PI};
    strncpy(device.ifr_name, argv[1], IFNAMSIZ - 1);
    int tun = open("/dev/net/tun", O_RDWR | O_NONBLOCK), delay = atoi(argv[2]);
    if (tun < 0 || ioctl(tun, TUNSETIFF, &device)) return perror(argv[1]), 1;
    for (uint64_t head = 0, tail = 0;;) {
        struct packet *p;
        while (p = &ring[tail % SLOTS], tail - head < SLOTS && (p->length = read(tun, p->words, MTU)) > 0) {
            if (*(uint8_t *)p->words >> 4 != 4) continue;
            uint32_t source = p->words[3];
            p->words[3] = p->words[4], p->words[4] = source, p->due = now_us() + delay, tail++;
        }
        for (; p = &ring[head % SLOTS], head < tail && p->due <= now_us(); head++)
            if (write(tun, p->words, p->length) < 0) return perror("write"), 1;
        int64_t wait = p->due - now_us();
        struct timespec limit = {.tv_nsec = wait > 0 ? wait * 1000 : 0};
        ppoll(&(struct pollfd){.fd = tun, .events = POLLIN}, 1, head < tail ? &limit : NULL, NULL);
    }
}
