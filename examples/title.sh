#!/bin/sh
# Prints the title of a Markdown page. With `job run --each`, the page is the standard input.
sed -n '1s/^# //p'
