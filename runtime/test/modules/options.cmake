# Configures SOURCE in the directory SCRATCH as if librdkafka were not installed, with each value of MYCO_MODULE_KAFKA.
file(REMOVE_RECURSE ${SCRATCH})
execute_process(COMMAND pkg-config --variable pc_path pkg-config OUTPUT_VARIABLE path OUTPUT_STRIP_TRAILING_WHITESPACE
  COMMAND_ERROR_IS_FATAL ANY)
string(REPLACE ":" ";" directories "${path}:$ENV{PKG_CONFIG_PATH}")
list(REMOVE_ITEM directories "")
list(REVERSE directories)
foreach(directory ${directories})
  file(GLOB files ${directory}/*.pc)
  list(FILTER files EXCLUDE REGEX "/rdkafka[^/]*$")
  file(COPY ${files} DESTINATION ${SCRATCH}/pc FOLLOW_SYMLINK_CHAIN)
endforeach()
set(ENV{PKG_CONFIG_LIBDIR} ${SCRATCH}/pc)
unset(ENV{PKG_CONFIG_PATH})

function(expect value expected_status expected_text)
  execute_process(COMMAND ${CMAKE_COMMAND} -S ${SOURCE} -B ${SCRATCH}/build -DBUILD_TESTING=OFF
    -DMYCO_MODULE_KAFKA=${value} RESULT_VARIABLE status OUTPUT_VARIABLE output ERROR_VARIABLE output)
  if(NOT status EQUAL expected_status OR NOT output MATCHES "${expected_text}")
    message(FATAL_ERROR "MYCO_MODULE_KAFKA=${value}: expected status ${expected_status} and '${expected_text}', "
                        "but got status ${status}:\n${output}")
  endif()
endfunction()
expect(AUTO 0 "kafka: no \\(install librdkafka-dev\\).*nats: yes")
expect(OFF 0 "kafka: no \\(MYCO_MODULE_KAFKA is OFF\\)")
expect(ON 1 "Cannot build the kafka module.*librdkafka-dev")
expect(maybe 1 "must be AUTO, ON or OFF")
file(REMOVE_RECURSE ${SCRATCH})
