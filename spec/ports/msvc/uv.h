/* Stands in for libuv's header, which needs the Windows SDK. */
typedef struct uv_loop_s uv_loop_t;
