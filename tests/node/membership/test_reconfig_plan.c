/* What may be done to members and what stands against it, and the frames that carry it. Members are
 * drawn as pictures: "1V* 2V 3V- 4S" is voter 1, which leads, voters 2 and 3, the latter out of
 * reach, and standby 4; `~` is behind, `<` not found where it says it is, `s` a spare,
 * `T` stopping, `L` listed by --bootstrap-expect. */
#include "node/membership/reconfig_plan.h"

#include <stdlib.h>
#include <string.h>

#include "node/net/peer_frame.h"
#include "node/net/transport.h"
#include "tests/golden/golden.h"
#include "tests/unit.h"

#define TERM 5u

struct picture {
    struct roles_member members[8];
    struct roles_view view;
};

static void draw(struct picture *picture, const char *text)
{
    *picture = (struct picture){0};
    picture->view =
        (struct roles_view){.members = picture->members, .voters_wanted = 3, .replace_after_ns = 1};
    struct roles_member *member = nullptr;
    for (const char *at = text; *at != '\0'; at++) {
        if (*at >= '1' && *at <= '9') {
            member = &picture->members[picture->view.count++];
            *member = (struct roles_member){.id = (uint64_t)(*at - '0'),
                                            .role = ROLE_SPARE,
                                            .may_vote = true,
                                            .reachable = true,
                                            .caught_up = true};
        } else if (*at == 'V' || *at == 'S') {
            member->role = *at == 'V' ? ROLE_VOTER : ROLE_STANDBY;
        } else if (*at == '<') {
            member->dial_failed = member->one_way; /* the second mark */
            member->one_way = true;
        } else if (*at == 'U') {
            member->unfit = true;
        } else if (*at == '/') {
            member->isolated = true;
        } else if (*at == 'T') {
            member->stopping = true;
        } else if (*at == 'L') {
            member->listed = true;
        } else if (*at == '*') {
            picture->view.self_id = member->id;
        } else if (*at == '-' || *at == '~') {
            member->reachable = *at == '~';
            member->caught_up = false;
        }
    }
}

struct row {
    const char *picture;
    struct reconfig_request order;
    enum status status;
    enum reconfig_state state;
    enum reconfig_step step;
    const char *text; /* a part of it */
};

static void judge_rows(const struct row *rows, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        const struct row *row = &rows[i];
        struct picture picture;
        draw(&picture, row->picture);
        struct reconfig_verdict verdict;
        reconfig_validate(&row->order, &picture.view, TERM, &verdict);
        if (verdict.status != row->status || verdict.step != row->step ||
            (row->status == STATUS_OK && verdict.state != row->state) ||
            strstr(verdict.text, row->text) == nullptr) {
            fail_msg("row %zu, %s: status %s, state %d, step %d: %s", i, row->picture,
                     status_name(verdict.status), (int)verdict.state, (int)verdict.step,
                     verdict.text);
        }
    }
}
#define JUDGE(rows) judge_rows(rows, sizeof(rows) / sizeof(rows)[0])

#define DONE      STATUS_OK, RECONFIG_STATE_DONE, RECONFIG_STEP_NONE
#define UNDER_WAY STATUS_OK, RECONFIG_STATE_UNDER_WAY
#define NEVER     STATUS_INVALID, (enum reconfig_state)0, RECONFIG_STEP_NONE
#define NOT_NOW   STATUS_HINDERED, (enum reconfig_state)0, RECONFIG_STEP_NONE
#define ORDER(what, whom, ...)                                                                     \
    {                                                                                              \
        .kind = RECONFIG_KIND_##what, .id = (whom), __VA_ARGS__                                    \
    }

UNIT(test_reconfig_plan__transfer)
{
    const struct row rows[] = {
        {"1V* 2V 3V", ORDER(TRANSFER, 0, ), UNDER_WAY, RECONFIG_STEP_TRANSFER, "another voter"},
        {"1V* 2V 3V", ORDER(TRANSFER, 2, ), UNDER_WAY, RECONFIG_STEP_TRANSFER, "0002"},
        {"1V* 2V 3V", ORDER(TRANSFER, 2, .term = TERM), UNDER_WAY, RECONFIG_STEP_TRANSFER, "0002"},
        {"1V* 2V 3V", ORDER(TRANSFER, 2, .begun = true, .term = TERM), NOT_NOW, "still leads"},
        {"1V* 2V 3V", ORDER(TRANSFER, 0, .begun = true, .term = TERM), NOT_NOW, "still leads"},
        {"1V 2V* 3V", ORDER(TRANSFER, 2, .begun = true, .term = TERM - 1), DONE, "0002 leads"},
        {"1V* 2V~ 3V", ORDER(TRANSFER, 2, ), NOT_NOW, "behind"},
        {"1V* 2V~ 3V", ORDER(TRANSFER, 2, .dry_run = true), NOT_NOW, "behind"},
        {"1V* 2V~ 3V", ORDER(TRANSFER, 0, ), UNDER_WAY, RECONFIG_STEP_TRANSFER, "another voter"},
        {"1V* 2V~ 3V-", ORDER(TRANSFER, 0, ), NOT_NOW, "none can become the leader"},
        {"1V* 2V 3V", ORDER(TRANSFER, 1, ), DONE, "0001 leads already"},
        {"1V* 2V 3V", ORDER(TRANSFER, 1, .dry_run = true), DONE, "0001 leads already"},
        {"1V* 2V 3V 4S", ORDER(TRANSFER, 4, ), NEVER, "must be a voter"},
        {"1V* 2V 3V", ORDER(TRANSFER, 9, ), NEVER, "must be a voter"},
        {"1V* 2V- 3V", ORDER(TRANSFER, 2, ), NOT_NOW, "is unreachable"},
        {"1V* 2S", ORDER(TRANSFER, 0, ), NOT_NOW, "none can become the leader"},
        {"1V 2V* 3V", ORDER(TRANSFER, 0, .term = TERM - 1), DONE, "0002 leads"},
        {"1V 2V* 3V", ORDER(TRANSFER, 2, .term = TERM - 1), DONE, "0002 leads"},
        {"1V 2V* 3V", ORDER(TRANSFER, 3, .term = TERM - 1), STATUS_HINDERED, RECONFIG_STATE_DONE,
         RECONFIG_STEP_NONE, "0002 leads"},
    };
    JUDGE(rows);
}

UNIT(test_reconfig_plan__stop)
{
    const struct row rows[] = {
        {"1V* 2V 3V 4ST", ORDER(STOP, 4, ), DONE, "has no vote"},
        {"1V* 2V 3V", ORDER(STOP, 9, ), DONE, "has no vote"},
        {"1V* 2VT 3V", ORDER(STOP, 2, ), DONE, "no other member can take it"},
        {"1V* 2VT 3V 4ST 5S-", ORDER(STOP, 2, ), DONE, "no other member can take it"},
        {"1V* 2VT 3V 4S<< 5SU 6S/", ORDER(STOP, 2, ), DONE, "no other member can take it"},
        {"1V*L 2VLT 3VL 4S", ORDER(STOP, 2, ), DONE, "bootstrap_expect lists it"},
        {"1V* 2VT 3V 4S", ORDER(STOP, 2, ), UNDER_WAY, RECONFIG_STEP_NONE, "waits"},
        {"1V* 2VT 3V 4s", ORDER(STOP, 2, ), UNDER_WAY, RECONFIG_STEP_NONE, "waits"},
        {"1V* 2VT 3V 4V", ORDER(STOP, 2, ), UNDER_WAY, RECONFIG_STEP_NONE, "waits"},
        {"1V*L 2VLT 3VL 4V", ORDER(STOP, 2, ), UNDER_WAY, RECONFIG_STEP_NONE, "waits"},
        {"1V*T 2V 3V 4S", ORDER(STOP, 1, ), UNDER_WAY, RECONFIG_STEP_TRANSFER, "waits"},
        {"1V*T 2VT 3VT 4S", ORDER(STOP, 1, ), UNDER_WAY, RECONFIG_STEP_NONE, "waits"},
    };
    JUDGE(rows);
}

/* M7: a member that never started can always be taken out; M1: nothing costs the majority. */
UNIT(test_reconfig_plan__remove)
{
    const struct row rows[] = {
        {"1V* 2V 3V-", ORDER(REMOVE, 9, ), NEVER, "must be a member"},
        {"1V* 2V 3V-", ORDER(REMOVE, 9, .begun = true), DONE, "no longer a member"},
        {"1V* 2V 3V-", ORDER(REMOVE, 9, .term = TERM - 1), DONE, "is not a member; nothing"},
        {"1V* 2V 3V", ORDER(REMOVE, 3, .term = TERM - 1), NEVER, "must be unreachable"},
        {"1V* 2V 3V-", ORDER(REMOVE, 1, .force = true), NEVER, "transfer leadership first"},
        {"1V* 2V 3V", ORDER(REMOVE, 3, ), NEVER, "--force"},
        {"1V* 2V 3V", ORDER(REMOVE, 3, .force = true), UNDER_WAY, RECONFIG_STEP_DEMOTE,
         "remain: 1"},
        {"1V* 2V 3V-", ORDER(REMOVE, 3, ), NOT_NOW, "only 1 would remain"},
        {"1V* 2V 3V-", ORDER(REMOVE, 3, .dry_run = true), NOT_NOW, "--force"},
        {"1V* 2V 3V-", ORDER(REMOVE, 3, .begun = true), NOT_NOW, "--force"},
        {"1V* 2V 3V-", ORDER(REMOVE, 3, .force = true), UNDER_WAY, RECONFIG_STEP_DEMOTE,
         "remain: 1"},
        {"1V* 2V 3V 4V 5V-", ORDER(REMOVE, 5, ), UNDER_WAY, RECONFIG_STEP_DEMOTE, "remain: 3"},
        {"1V* 2V 3V- 4S~", ORDER(REMOVE, 3, ), UNDER_WAY, RECONFIG_STEP_DEMOTE,
         "4 is catching up"},
        {"1V* 2V 3V- 4s", ORDER(REMOVE, 3, ), UNDER_WAY, RECONFIG_STEP_DEMOTE, "4 is catching up"},
        {"1V* 2V 3V- 4s-", ORDER(REMOVE, 3, ), NOT_NOW, "--force"},
        {"1V* 2V 3V- 4S", ORDER(REMOVE, 3, ), UNDER_WAY, RECONFIG_STEP_DEMOTE, "4 becomes a"},
        {"1V* 2V 3S-", ORDER(REMOVE, 3, .begun = true), UNDER_WAY, RECONFIG_STEP_REMOVE,
         "removed"},
        {"1V* 2V- 3V 4s-", ORDER(REMOVE, 4, ), UNDER_WAY, RECONFIG_STEP_REMOVE, "removed"},
        {"1V* 2V 3V-", ORDER(REMOVE, 2, .force = true), NOT_NOW, "start 0000000000000003 first"},
        {"1V* 2V 3V- 4S", ORDER(REMOVE, 2, .force = true), UNDER_WAY, RECONFIG_STEP_DEMOTE,
         "0004"},
        {"1V* 2V 3V-", ORDER(REMOVE, 3, .force = true, .dry_run = true), STATUS_OK,
         RECONFIG_STATE_PLANNED, RECONFIG_STEP_NONE, "can be done: 0000000000000003 is demoted"},
    };
    JUDGE(rows);
}

UNIT(test_reconfig_plan__replace)
{
    const struct row rows[] = {
        {"1V* 2V 3V- 4S", ORDER(REPLACE, 3, ), UNDER_WAY, RECONFIG_STEP_DEMOTE, "0004 becomes a"},
        {"1V* 2V 3V~ 4S", ORDER(REPLACE, 3, ), UNDER_WAY, RECONFIG_STEP_DEMOTE, "0004 becomes a"},
        {"1V* 2V 3V 4S", ORDER(REPLACE, 3, ), NEVER, "unreachable or far behind"},
        {"1V* 2V 3V- 4S~", ORDER(REPLACE, 3, ), NOT_NOW, "no standby is reachable"},
        {"1V* 2V 3V- 4S<", ORDER(REPLACE, 3, ), NOT_NOW, "reachable and up to date"},
        {"1V* 2V 3V- 4S", ORDER(REPLACE, 4, ), NEVER, "must be a voter"},
        {"1V* 2V 3V- 4S", ORDER(REPLACE, 1, ), NEVER, "must be a voter"},
        {"1V* 2V 3S- 4V", ORDER(REPLACE, 3, .begun = true), DONE, "a voter; there are 3 voters"},
        {"1V* 2V 3S- 4V", ORDER(REPLACE, 3, .term = TERM - 1), DONE,
         "not a voter; there are 3 voters"},
        {"1V* 2V 3V", ORDER(REPLACE, 9, .term = TERM - 1), DONE, "is not a voter"},
        {"1V* 2V 3V 4V", ORDER(REPLACE, 3, .begun = true), UNDER_WAY, RECONFIG_STEP_DEMOTE, ""},
    };
    JUDGE(rows);
}

UNIT(test_reconfig_plan__leave)
{
    const struct row rows[] = {
        {"1V*", ORDER(LEAVE, 1, ), NOT_NOW, "only member"},
        {"1V* 2S~", ORDER(LEAVE, 1, ), NOT_NOW, "whole log"},
        {"1V* 2S", ORDER(LEAVE, 1, ), UNDER_WAY, RECONFIG_STEP_DEMOTE, "0002 becomes a"},
        {"1V* 2V", ORDER(LEAVE, 1, ), UNDER_WAY, RECONFIG_STEP_TRANSFER, ""},
        {"1V* 2V 3V", ORDER(LEAVE, 3, ), UNDER_WAY, RECONFIG_STEP_DEMOTE, "remain: 1"},
        {"1V* 2V 3V-", ORDER(LEAVE, 2, ), NOT_NOW, "start 0000000000000003 first"},
        {"1V* 2V 3V-", ORDER(LEAVE, 1, ), NOT_NOW, "start 0000000000000003 first"},
        {"1V* 2V 3S", ORDER(LEAVE, 3, ), UNDER_WAY, RECONFIG_STEP_REMOVE, "being removed"},
        {"1V* 2V", ORDER(LEAVE, 3, ), UNDER_WAY, RECONFIG_STEP_NOTIFY, "has to confirm"},
        {"1V* 2V", ORDER(LEAVE, 3, .begun = true), UNDER_WAY, RECONFIG_STEP_NOTIFY,
         "has to confirm"},
    };
    JUDGE(rows);
}

/* --- frames */

static void encode(enum frame_type type, struct buf *out)
{
    const struct frame_reconfig order = {
        .ticket = 6,
        .request = {
            .kind = RECONFIG_KIND_REMOVE, .id = 7, .force = true, .begun = true, .term = 8}};
    const struct frame_reconfig_reply reply = {.ticket = 6,
                                            .status = STATUS_OK,
                                            .state = RECONFIG_STATE_UNDER_WAY,
                                            .text = slice_text("it goes on")};
    if (type == FRAME_TYPE_RECONFIG) {
        frame_reconfig_encode(&order, out);
    } else if (type == FRAME_TYPE_RECONFIG_REPLY) {
        frame_reconfig_reply_encode(&reply, out);
    } else {
        frame_role_encode(&(struct frame_role_notice){.term = 8, .member = true}, out);
    }
}

/* MALFORMED, or what is encoded again is the same. */
static enum status decode(enum frame_type type, struct slice payload)
{
    struct buf again = {.len_max = 4096};
    struct frame_reconfig order;
    struct frame_reconfig_reply reply = {.status = STATUS_OK};
    struct frame_role_notice role;
    enum status st = type == FRAME_TYPE_RECONFIG ? frame_reconfig_decode(payload, &order)
                     : type == FRAME_TYPE_RECONFIG_REPLY
                         ? frame_reconfig_reply_decode(payload, &reply)
                         : frame_role_decode(payload, &role);
    if (st == STATUS_OK && type == FRAME_TYPE_RECONFIG) {
        frame_reconfig_encode(&order, &again);
    } else if (st == STATUS_OK && type == FRAME_TYPE_RECONFIG_REPLY) {
        frame_reconfig_reply_encode(&reply, &again);
    } else if (st == STATUS_OK) {
        frame_role_encode(&role, &again);
    }
    assert_true(st == STATUS_MALFORMED || reply.status == STATUS_UNKNOWN ||
                slice_equal(payload, buf_slice(&again)));
    buf_deinit(&again);
    return st;
}

/* Autoscaled gateways leave more dead behind than anybody takes out. */
UNIT(test_reconfig_plan__who_has_been_dead_the_longest_makes_room)
{
    struct picture picture;
    draw(&picture, "1V* 2V- 3S- 4s- 5s- 6s- 7s");
    for (unsigned i = 1; i < 6; i++) {
        picture.members[i].dead_ns = RECONFIG_DEAD_NS - 1;
    }
    picture.members[1].dead_ns = picture.members[2].dead_ns =
        9 * RECONFIG_DEAD_NS; /* have a role */
    assert_int_equal(reconfig_member_to_evict(&picture.view, 9), 0);
    picture.members[4].dead_ns = RECONFIG_DEAD_NS;
    assert_int_equal(reconfig_member_to_evict(&picture.view, 9), 5);
    picture.members[3].dead_ns = picture.members[5].dead_ns = RECONFIG_DEAD_NS + 1;
    assert_int_equal(reconfig_member_to_evict(&picture.view, 9), 4);

    /* An ephemeral member goes first when it is dead; alive, last and only for a lasting one. */
    uint64_t id = picture.members[6].id = node_id_ephemeral(7);
    assert_int_equal(reconfig_member_to_evict(&picture.view, 9), 4);
    picture.members[6].dead_ns = 1;
    assert_int_equal(reconfig_member_to_evict(&picture.view, node_id_ephemeral(9)), id);
    assert_int_equal(reconfig_dead_ephemeral(&picture.view), 0);
    picture.members[6].dead_ns = RECONFIG_EPHEMERAL_DEAD_NS;
    assert_int_equal(reconfig_dead_ephemeral(&picture.view), id);
    for (unsigned i = 3; i < 7; i++) {
        picture.members[i].dead_ns = 0;
    }
    assert_int_equal(reconfig_member_to_evict(&picture.view, node_id_ephemeral(9)), 0);
    assert_int_equal(reconfig_member_to_evict(&picture.view, 9), id);
}

UNIT(test_reconfig_plan__frames_are_golden_and_every_harm_is_refused_or_exact)
{
    static const char *const names[] = {"order", "order_reply", "role"};
    struct golden *golden = golden_open("order_frames.hex");
    for (int type = FRAME_TYPE_RECONFIG; type <= FRAME_TYPE_ROLE; type++) {
        struct buf bytes = {.len_max = 4096};
        encode((enum frame_type)type, &bytes);
        assert_true(golden_matches(golden, names[type - FRAME_TYPE_RECONFIG], buf_slice(&bytes)));
        assert_int_equal(decode((enum frame_type)type, buf_slice(&bytes)), STATUS_OK);
        for (size_t len = 0; len < bytes.len; len++) {
            uint8_t *cut = malloc(len > 0 ? len : 1); /* so that a sanitizer sees its end */
            assert_non_null(cut);
            memcpy(cut, bytes.base, len);
            (void)decode((enum frame_type)type, slice_from(cut, len));
            free(cut);
        }
        for (size_t bit = 0; bit < bytes.len * 8; bit++) {
            bytes.base[bit / 8] = (uint8_t)(bytes.base[bit / 8] ^ (1u << (bit % 8)));
            (void)decode((enum frame_type)type, buf_slice(&bytes));
            bytes.base[bit / 8] = (uint8_t)(bytes.base[bit / 8] ^ (1u << (bit % 8)));
        }
        buf_deinit(&bytes);
    }
    assert_true(golden_close(golden));
}

UNIT(test_reconfig_plan__a_text_drives_no_terminal)
{
    struct buf bytes = {.len_max = 4096};
    encode(FRAME_TYPE_RECONFIG_REPLY, &bytes);
    bytes.base[bytes.len - 1] = 0x1b;
    assert_int_equal(decode(FRAME_TYPE_RECONFIG_REPLY, buf_slice(&bytes)), STATUS_MALFORMED);
    bytes.base[bytes.len - 1] = 'x';
    while (bytes.len < 11 + RECONFIG_TEXT_LEN - 1) {
        buf_append_u8(&bytes, 'x');
    }
    assert_int_equal(decode(FRAME_TYPE_RECONFIG_REPLY, buf_slice(&bytes)), STATUS_OK);
    buf_append_u8(&bytes, 'x');
    assert_int_equal(decode(FRAME_TYPE_RECONFIG_REPLY, buf_slice(&bytes)), STATUS_MALFORMED);
    buf_deinit(&bytes);
}

/* What stands against an order travels as that, not as something that nobody knows. */
UNIT(test_reconfig_plan__a_hindrance_arrives_as_one)
{
    struct buf bytes = {.len_max = 4096};
    frame_reconfig_reply_encode(&(struct frame_reconfig_reply){.ticket = 7,
                                                         .status = STATUS_HINDERED,
                                                         .text = slice_text("start 2 first")},
                             &bytes);
    struct frame_reconfig_reply reply;
    assert_int_equal(frame_reconfig_reply_decode(buf_slice(&bytes), &reply), STATUS_OK);
    assert_int_equal(reply.status, STATUS_HINDERED);
    assert_true(slice_equal(reply.text, slice_text("start 2 first")));
    buf_deinit(&bytes);
}
