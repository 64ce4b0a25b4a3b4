# Converts the help of one of kho's programs to scdoc. The help consists of usage lines, headings,
# paragraphs, examples, and entries (a term, two spaces and a description that may continue below).
#
# Variables:
#   heading   the prefix of a heading: "# " for a section, or "" for bold text
#   settings  if set, only the options of this section are printed, as lines of a configuration file

function escape(text) {
    gsub(/[\\*_]/, "\\\\&", text)
    return text ~ /^[][#;|:`.-]/ ? "\\" text : text
}

function flush(    name) {
    if (settings != "") {
        if (section == settings && term ~ /^--/ && term !~ /^--(config |json$|help$)/) {
            name = substr(term, 3)
            if (!sub(/ /, " = ", name))
                name = name " = yes|no"
            printf "*%s*\n\t%s\n\n", escape(name), escape(text)
        }
    } else if (section != "NAME") { # every page has a NAME section of its own
        if (literal != "")
            printf "```\n%s```\n\n", literal
        if (term != "")
            printf "*%s*\n\t%s\n\n", escape(term), escape(text)
        else if (text != "")
            printf "%s\n\n", escape(text)
    }
    literal = term = text = ""
}

function add_text(line) {
    sub(/^ +/, "", line)
    text = text (text == "" ? "" : " ") line
}

function add_literal(line) {
    if (literal == "")
        flush()
    sub(/^  /, "", line)
    gsub(/\\/, "&&", line)
    literal = literal line "\n"
}

{ lines[NR] = $0 }

END {
    for (i = 1; i <= NR; i++) {
        line = lines[i]
        if (line == "") {
            flush()
        } else if (line ~ /^'kho help options' lists the global options/) {
            continue # the page has a section for them
        } else if (sub(/^[Uu]sage: /, "", line)) {
            add_literal(line)
        } else if (line ~ /^[A-Z][A-Za-z ]*:?$/ && lines[i - 1] == "" && lines[i + 1] ~ /^  /) {
            flush()
            sub(/:$/, "", line)
            section = toupper(line)
            if (settings == "" && section != "NAME")
                print (heading == "" ? "_" line "_" : heading section) "\n"
        } else if (section ~ /^(EXAMPLES?|SYNOPSIS)$/ && line ~ /^ / || literal != "" && line ~ /^ / ||
                   line ~ /^  [^ ](.*[^ ])?  +[^ ].*  +[^ ]/) {
            add_literal(line) # commands, or a table with more than two columns
        } else if (line ~ /^  [^ ]/ && (match(line, /[^ ]  +/) || lines[i + 1] ~ /^     /)) {
            flush()
            term = RSTART > 0 ? substr(line, 3, RSTART - 2) : substr(line, 3)
            text = RSTART > 0 ? substr(line, RSTART + RLENGTH) : ""
        } else {
            if (literal != "" || term != "" && line !~ /^   /)
                flush()
            add_text(line)
        }
    }
    flush()
}
