# Writes the C file that defines the strings of page_files.h.
#   cmake -DOUTPUT=page_files.c "-DFILES=page/index.html;..." -P embed.cmake
set(source "#include \"client/tools/agent/monitor/page_files.h\"\n")
string(APPEND source "const struct page_file page_files[] = {\n")
foreach(path ${FILES})
  get_filename_component(name ${path} NAME)
  string(REGEX REPLACE ".*\\." "" type ${name})
  string(REPLACE "js" "javascript" type ${type})
  string(REPLACE "index.html" "" name ${name})
  file(READ ${path} hex HEX)
  string(REGEX REPLACE "(..)" "0x\\1," bytes "${hex}")
  string(REPLACE "0x0a," "0x0a,\n" bytes "${bytes}")
  string(APPEND source
    "{\"/${name}\", \"text/${type}; charset=utf-8\", (const unsigned char[]){\n${bytes}0}},\n")
endforeach()
file(WRITE ${OUTPUT} "${source}{0, 0, 0}};\n")
