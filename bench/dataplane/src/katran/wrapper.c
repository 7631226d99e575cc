// The wrapper that every side runs in. It shares no code with either balancer.
//
// BPF_PROG_TEST_RUN feeds a program its own output. So the wrapper first undoes IP in IP and
// steps to the next flow, and then makes a tail call to the balancer.

#include <linux/bpf.h>
#include <bpf/bpf_helpers.h>

#define PORTS 34

// `Wrapper::run` writes these words in this order.
struct run {
    // Bytes 0 to 7, and 6 to 13, of the Ethernet header.
    __u64 ethernet[2];
    __u64 length;
    // The next source port is `port * multiplier + increment`.
    __u64 multiplier;
    __u64 increment;
    // The bytes that the balancer has added to all frames but the last.
    __u64 added;
};

struct {
    __uint(type, BPF_MAP_TYPE_ARRAY);
    __uint(max_entries, 1);
    __type(key, __u32);
    __type(value, struct run);
} runs SEC(".maps");

struct {
    __uint(type, BPF_MAP_TYPE_PROG_ARRAY);
    __uint(max_entries, 1);
    __uint(key_size, 4);
    __uint(value_size, 4);
} balancer SEC(".maps");

static __always_inline int wrap(struct xdp_md *ctx)
{
    __u32 first = 0;
    struct run *run = bpf_map_lookup_elem(&runs, &first);
    if (!run)
        return XDP_ABORTED;
    long length = (long)ctx->data_end - (long)ctx->data;
    // Otherwise the compiler adds `run->length` to a pointer, which the verifier refuses.
    barrier_var(length);
    long added = length - run->length;
    run->added += added;
    // The floor adds nothing, but pays for this call too.
    if (bpf_xdp_adjust_head(ctx, added))
        return XDP_ABORTED;
    void *frame = (void *)(long)ctx->data;
    if (frame + PORTS + 4 > (void *)(long)ctx->data_end)
        return XDP_ABORTED;
    *(__u64 *)frame = run->ethernet[0];
    *(__u64 *)(frame + 6) = run->ethernet[1];
    // One store of both ports: after a narrower one, a load of both would stall.
    volatile __u32 *ports = frame + PORTS;
    __u32 last = *ports;
    *ports = (last & 0xffff0000) | (__u16)(last * run->multiplier + run->increment);
    bpf_tail_call(ctx, &balancer, 0);
    return XDP_ABORTED;
}

// A tail call needs both programs to agree on `frags`.
SEC("xdp")
int wrap_linear(struct xdp_md *ctx)
{
    return wrap(ctx);
}

SEC("xdp.frags")
int wrap_frags(struct xdp_md *ctx)
{
    return wrap(ctx);
}

SEC("xdp")
int nothing(struct xdp_md *ctx)
{
    return XDP_DROP;
}

char LICENSE[] SEC("license") = "Dual MIT/GPL";
