# The real disk backend under a seeded test; `run` plays it.
add_executable(raft_disk_random
    entries.c failures.c file_calls.c followers.c leaders.c life.c main.c node.c own_files.c pool.c
    power.c reference.c world.c)
target_link_libraries(raft_disk_random PRIVATE raft-disk raft-guard)
set_target_properties(raft_disk_random PROPERTIES
    RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR} EXCLUDE_FROM_ALL ${TENURE_QUICK})

# pool.c replaces the first two lines, and file_calls.c the others.
foreach(function uv_queue_work io_uring_queue_init uv_now uv_hrtime uv_timer_start
        uv_thread_equal pause
        open openat uv_fs_open mkdir mkdirat rename renameat uv_fs_rename unlink unlinkat
        ftruncate uv_fs_ftruncate posix_fallocate fallocate write pwrite pwritev2 uv_fs_write
        fsync fdatasync uv_fs_fsync uv_fs_fdatasync close uv_fs_close
        uv_fs_stat stat fstat fstatat access faccessat read pread opendir readdir closedir
        flock fcntl fstatvfs raft_uv_set_segment_size fsck)
    target_link_options(raft_disk_random PRIVATE -Wl,--wrap=${function})
endforeach()

# --wrap sees only calls between object files, which link-time optimisation would merge.
if(CMAKE_INTERPROCEDURAL_OPTIMIZATION)
    set_property(TARGET raft_disk_random PROPERTY EXCLUDE_FROM_ALL ON)
else()
    tenure_case(random LABELS pure SHORT 1000 LONG 50000 TIMEOUT 1200)
endif()
