/* The names of earlier releases. They keep working without warnings, and the library still
 * exports their symbols. docs/reference/renamed.md lists them with their replacements. This
 * header is included by mycorrizal.h, unless you define MYCO_NO_COMPAT. */
#include <mycorrizal.h> /* Comes before the guard, as mycorrizal.h includes this header in turn. */

#ifndef MYCORRIZAL_COMPAT_H
#define MYCORRIZAL_COMPAT_H

static inline const char *myco_why(int code)
{
    return myco_last_error(code)->message;
}

#define myco_complain                    myco_perror
#define myco_keep                        myco_ref
#define myco_let_go                      myco_unref
#define myco_ready_async                 myco_wait_ready_async
#define myco_listen                      myco_listen_address
#define myco_admin                       myco_admin_address
#define myco_data                        myco_data_directory
#define myco_socket                      myco_socket_path
#define myco_get_now                     myco_try_get
#define myco_many                        myco_change_many
#define myco_many_async                  myco_change_many_async
#define myco_loaded                      myco_load_complete
#define myco_behind                      myco_write_behind_writer
#define myco_behind_options              myco_write_behind_options
#define myco_behind_options_init         myco_write_behind_options_init
#define MYCO_BEHIND_OPTIONS_INIT         MYCO_WRITE_BEHIND_OPTIONS_INIT
#define myco_behind_close                myco_write_behind_close
#define myco_behind_remove               myco_write_behind_remove
#define myco_behind_remove_async         myco_write_behind_remove_async
#define myco_written                     myco_batch_complete
#define myco_handled                     myco_sub_ack
#define myco_publish_now                 myco_try_publish
#define myco_stream_subjects_async       myco_stream_set_subjects_async
#define MYCO_STREAM_TEXT_MAX             MYCO_STREAM_KEY_SIZE_MAX
#define myco_stream_carry_async          myco_stream_publish_sequenced_async
#define myco_stream_numbered             myco_stream_sequenced_message
#define MYCO_STREAM_NUMBERED_MAX         MYCO_STREAM_SEQUENCED_MAX
#define myco_stream_marks_async          myco_stream_producer_info_async
#define myco_stream_unmark_async         myco_stream_delete_producer_async
#define myco_kept                        myco_stream_record
#define myco_kept_page                   myco_stream_page
#define myco_kept_cb                     myco_stream_page_cb
#define myco_kept_page_release           myco_stream_page_release
#define myco_stream_drop_async           myco_stream_delete_message_async
#define myco_stream_reached_async        myco_stream_commit_offset_async
#define myco_stream_forget_async         myco_stream_delete_group_async
#define myco_stream_look_async           myco_stream_info_async
#define MYCO_AGAIN_LATER                 MYCO_NACK_BACKOFF
#define myco_working                     myco_extend_ack
#define myco_put_back                    myco_requeue
#define myco_later                       myco_schedule
#define myco_later_async                 myco_schedule_async
#define myco_later_init                  myco_schedule_init
#define myco_later_verb                  myco_schedule_operation
#define MYCO_LATER_INIT                  MYCO_SCHEDULE_INIT
#define MYCO_LATER_ID_MAX                MYCO_SCHEDULE_ID_MAX
#define MYCO_LATER_DATA_MAX              MYCO_SCHEDULE_DATA_MAX
#define MYCO_LATER_PUBLISH               MYCO_SCHEDULE_PUBLISH
#define MYCO_LATER_CRON                  MYCO_SCHEDULE_CRON
#define MYCO_LATER_PUSH                  MYCO_SCHEDULE_PUSH
#define MYCO_LATER_CANCEL                MYCO_SCHEDULE_CANCEL
#define MYCO_LATER_PAUSE                 MYCO_SCHEDULE_PAUSE
#define MYCO_LATER_RESUME                MYCO_SCHEDULE_RESUME
#define MYCO_LATER_NOW                   MYCO_SCHEDULE_RUN_NOW
#define MYCO_LATER_TAKE                  MYCO_SCHEDULE_TAKE
#define MYCO_LATER_PROGRESS              MYCO_SCHEDULE_PROGRESS
#define MYCO_LATER_DONE                  MYCO_SCHEDULE_DONE
#define MYCO_LATER_FAIL                  MYCO_SCHEDULE_FAIL
#define MYCO_LATER_LIST                  MYCO_SCHEDULE_LIST
#define MYCO_LATER_QUEUES                MYCO_SCHEDULE_QUEUES
#define MYCO_LATER_RELEASE               MYCO_SCHEDULE_RELEASE
#define MYCO_LATER_LAST                  MYCO_SCHEDULE_LAST
#define myco_job_read                    myco_job_decode
#define myco_duty                        myco_election_state
#define myco_duty_cb                     myco_election_cb
#define myco_transfer_async              myco_transfer_leader_async
#define myco_lead_transfer               myco_transfer_raft_leader
#define myco_keys_change                 myco_gossip_keys_change
#define myco_follow                      myco_watch_events
#define myco_unfollow                    myco_unwatch_events
#define myco_follower                    myco_event_watch
#define myco_remove_async                myco_remove_member_async
#define myco_access_async                myco_access_update_async
#define MYCO_LOSS_AWAY                   MYCO_LOSS_UNREACHABLE
#define MYCO_LOSS_LOOK                   MYCO_LOSS_DRY_RUN
#define myco_stream_keeper               myco_stream_for_subject
#define myco_publish_kept                myco_stream_relay_publish
#define myco_publish_kept_with           myco_stream_relay_publish_with
#define myco_stream_settle_async         myco_stream_ack_async
#define myco_stream_settle_many_async    myco_stream_ack_many_async
#define myco_stream_settle_through_async myco_stream_ack_through_async
#define myco_settlement                  myco_acknowledgement
#define myco_verdict                     myco_ack_kind
#define MYCO_VERDICT_ACK                 MYCO_ACK_POSITIVE
#define MYCO_VERDICT_NACK                MYCO_ACK_NEGATIVE
#define MYCO_VERDICT_WORKING             MYCO_ACK_EXTEND
#define MYCO_VERDICT_PUT_BACK            MYCO_ACK_REQUEUE
#define myco_stream_forget_owned_async   myco_stream_delete_group_if_async
#define myco_stream_look_group_async     myco_stream_group_info_async
#define myco_redis_place                 myco_redis_placement
#define MYCO_REDIS_MUTE                  MYCO_REDIS_NO_PUBLISH
#define MYCO_REDIS_PROMPT                MYCO_REDIS_INLINE
#define MYCO_REDIS_PIECES                MYCO_REDIS_CHUNKED

#endif
