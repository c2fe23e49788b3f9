# The program `pulse`.
myco_program(pulse main.c line_editor.c)
target_link_libraries(pulse PRIVATE PkgConfig::MYCO_EDIT)
add_dependencies(myco_installed pulse)
set(component COMPONENT mycorrizal)
install(TARGETS pulse RUNTIME ${component})
foreach(program pulse mycorrizal)
  install(FILES complete.bash DESTINATION ${CMAKE_INSTALL_DATADIR}/bash-completion/completions RENAME ${program} ${component})
  install(FILES complete.zsh DESTINATION ${CMAKE_INSTALL_DATADIR}/zsh/site-functions RENAME _${program} ${component})
  install(FILES complete.fish DESTINATION ${CMAKE_INSTALL_DATADIR}/fish/vendor_completions.d RENAME ${program}.fish ${component})
endforeach()
install(FILES complete.bash complete.zsh complete.fish DESTINATION ${MYCO_LUA_DIR}/pulse ${component}) # for --completion
