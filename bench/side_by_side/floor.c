/* The least that a broker can do for Produce: receive, append to a file once a turn, and send a constant response.
 * It checks nothing and keeps no index, so its CPU time is the kernel's.
 *
 *     floor FILE os|fsync METADATA_HEX PRODUCE_HEX < listening socket
 */
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

enum { EVENTS = 64, RECEIVE_BYTES = 1 << 20, HEAD_BYTES = 12, METADATA = 3, DESCRIPTORS = 1024 };

static struct body { unsigned char bytes[256]; size_t size; } metadata, produce;
/* head: the size, API key, version and correlation id of the current request; seen: its bytes so far. */
static struct connection { unsigned char head[HEAD_BYTES]; size_t seen; } connections[DESCRIPTORS];
static unsigned char received[EVENTS * RECEIVE_BYTES];

static void parse_hex(const char *text, struct body *body) {
    while (body->size < sizeof body->bytes && sscanf(text + 2 * body->size, "%2hhx", body->bytes + body->size) == 1)
        body->size++;
}

/* Sends a response for each request that `data` completes. */
static void respond(int fd, const unsigned char *data, size_t left) {
    struct connection *c = &connections[fd];
    unsigned char out[1 << 16];
    size_t used = 0;
    while (left) {
        if (c->seen < HEAD_BYTES) {
            c->head[c->seen++] = *data++, left--;
            continue;
        }
        uint32_t size;
        memcpy(&size, c->head, 4);
        size_t missing = 4 + ntohl(size) - c->seen, step = missing < left ? missing : left;
        c->seen += step, data += step, left -= step;
        if (step < missing) break;
        struct body *body = c->head[5] == METADATA ? &metadata : &produce;
        if (used + 8 + body->size > sizeof out) send(fd, out, used, MSG_NOSIGNAL), used = 0;
        size = htonl(4 + body->size);
        memcpy(out + used, &size, 4);
        memcpy(out + used + 4, c->head + 8, 4);
        memcpy(out + used + 8, body->bytes, body->size);
        used += 8 + body->size, c->seen = 0;
    }
    if (used) send(fd, out, used, MSG_NOSIGNAL);
}

static void watch(int poller, int fd) {
    if (fd < 0 || fd >= DESCRIPTORS) return (void)close(fd);
    connections[fd].seen = 0;
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    epoll_ctl(poller, EPOLL_CTL_ADD, fd, &(struct epoll_event){.events = EPOLLIN, .data.fd = fd});
}

int main(int argc, char **argv) {
    if (argc != 5) return 2;
    int file = open(argv[1], O_WRONLY | O_CREAT, 0600), is_synced = !strcmp(argv[2], "fsync");
    int poller = epoll_create1(0);
    parse_hex(argv[3], &metadata);
    parse_hex(argv[4], &produce);
    watch(poller, STDIN_FILENO);
    for (;;) {
        struct epoll_event events[EVENTS];
        ssize_t sizes[EVENTS] = {0}, total = 0;
        int count = epoll_wait(poller, events, EVENTS, -1);
        for (int i = 0; i < count; i++) {
            int fd = events[i].data.fd;
            if (fd == STDIN_FILENO) watch(poller, accept(fd, NULL, NULL));
            else if ((sizes[i] = recv(fd, received + total, RECEIVE_BYTES, 0)) > 0) total += sizes[i];
            else close(fd);
        }
        if (total && (write(file, received, total) != total || (is_synced && fdatasync(file))))
            return perror(argv[1]), 1;
        total = 0;
        for (int i = 0; i < count; i++)
            if (sizes[i] > 0) respond(events[i].data.fd, received + total, sizes[i]), total += sizes[i];
    }
}
