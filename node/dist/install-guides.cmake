# Installs README.md and every file that its links reach, directly or through other guides. The files keep
# their places in the source tree, so the links work in the installation too, and no list can become stale.
#
# CMake runs this script during the installation. KHO_SOURCE is the source tree, and KHO_GUIDES the destination.
cmake_policy(VERSION 4.4)
cmake_path(ABSOLUTE_PATH KHO_GUIDES BASE_DIRECTORY "${CMAKE_INSTALL_PREFIX}")

set(pending README.md)
set(known README.md)
while(pending)
  list(POP_FRONT pending file)
  cmake_path(GET file PARENT_PATH directory)
  file(INSTALL "${KHO_SOURCE}/${file}" DESTINATION "${KHO_GUIDES}/${directory}" MESSAGE_NEVER)
  if(NOT file MATCHES "\\.md$")
    continue()
  endif()

  # A link has the form [text](path#anchor). Brackets would confuse CMake's lists, so a marker replaces them.
  # The pattern skips the links to other sites, because those have a colon.
  file(READ "${KHO_SOURCE}/${file}" text)
  string(REGEX REPLACE "```[^`]*```" "" text "${text}") # Go's type arguments look like links.
  string(REPLACE "](" "<link>" text "${text}")
  string(REGEX MATCHALL "<link>[-A-Za-z0-9_./@]+[#)]" links "${text}")

  foreach(link IN LISTS links)
    string(REGEX REPLACE "^<link>(.*).$" "\\1" target "${link}")
    cmake_path(APPEND directory "${target}" OUTPUT_VARIABLE target)
    cmake_path(NORMAL_PATH target)
    if(NOT target IN_LIST known)
      list(APPEND known "${target}")
      list(APPEND pending "${target}")
    endif()
  endforeach()
endwhile()

list(LENGTH known count)
message(STATUS "Installing: ${count} guides and linked files in $ENV{DESTDIR}${KHO_GUIDES}")
