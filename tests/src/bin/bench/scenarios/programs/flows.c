// Turns one frame into many flows. BPF_PROG_TEST_RUN repeats a program on the same buffer, so this program gives
// the frame another source address and then jumps to the program that is measured.

// The bench writes this into the frame's payload. The rest of the source address stays as it is.
struct state { u64 random, flows; };
enum { STATE = 80, IPV4_ADDRESSES = 26 };

struct { number(type, PROG_ARRAY); number(max_entries, 1); type(key, u32); type(value, u32); }
    tc_flows_next SECTION(".maps");

static long (*tail_call)(void *context, void *map, u32 index) = (void *)12;

// A load must wait for a narrower store to the same bytes, so this writes the whole word.
static inline void set_bits(u8 *at, int shift, u64 flow) {
    volatile u64 *word = (u64 *)at;
    *word = (*word & ~(0xffffull << shift)) | flow << shift;
}

static inline void pick_flow(u8 *frame, u8 *end) {
    struct state *state = (void *)(frame + STATE);
    if ((u8 *)(state + 1) > end)
        return;
    // In a fixed order, the processor would learn which branches come next.
    state->random = state->random * 6364136223846793005 + 1;
    u64 flow = be16((state->random >> 32) * state->flows >> 32);
    set_bits(frame + IPV4_ADDRESSES, 16, flow);
}

SECTION("classifier") int tc_flows(struct context *context) {
    pick_flow((u8 *)(long)context->data, (u8 *)(long)context->data_end);
    tail_call(context, &tc_flows_next, 0);
    return 0;
}
