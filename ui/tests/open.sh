#!/bin/sh
# Stands for a browser: reports the address that it was given.
echo "$1" >opened
