/* The roles that access rules give, and that the methods of the API need. */
#ifndef FSM_CODEC_ACCESS_ROLE_H_
#define FSM_CODEC_ACCESS_ROLE_H_

/* Each role allows what the smaller ones allow. A rule gives one from READ to MANAGE, and those
 * values are stored in the log and in snapshots. */
enum access_role {
    ACCESS_ROLE_READ = 1,
    ACCESS_ROLE_LOCK = 2,
    ACCESS_ROLE_TAKE = 3,
    ACCESS_ROLE_MANAGE = 4,
    ACCESS_ROLE_ADMIN,  /* a method for the administrator, which no rule can allow */
    ACCESS_ROLE_ANYONE, /* a method that needs no rule */
};

#endif
