#!/usr/bin/env python3
# /// script
# requires-python = ">=3.9"
# dependencies = ["pillow"]
# ///
"""Shrinks a picture, and prints it in the same format.

    ipfs-kit job run --program ./resize.py --each --over ./photos --reuse -o small
"""

import argparse
import sys

from PIL import Image, ImageOps  # type: ignore[import-not-found]

parser = argparse.ArgumentParser()
parser.add_argument("--size", type=int, default=256, help="the longer side, in pixels")
parser.add_argument("picture")
arguments = parser.parse_args()

with Image.open(arguments.picture) as picture:
    picture.thumbnail((arguments.size, arguments.size))
    ImageOps.exif_transpose(picture).save(sys.stdout.buffer, picture.format)
