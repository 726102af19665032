//! A small dataset that the demo draws itself: pictures of shapes, a table of them, and a README.

use std::{fmt::Write as _, fs, io, io::Write as _, path::Path};

use flate2::{Compression, Crc, write::ZlibEncoder};

/// The width and height of a picture, in pixels.
const SIDE: i32 = 96;
const RADII: [i32; 3] = [20, 30, 40];
const BACKGROUND: [u8; 3] = [241, 243, 247];
const COLOURS: [(&str, [u8; 3]); 5] = [
    ("red", [214, 69, 65]),
    ("amber", [236, 164, 42]),
    ("green", [54, 158, 104]),
    ("blue", [56, 116, 214]),
    ("violet", [137, 87, 207]),
];

/// Whether a point, relative to the centre, belongs to a shape of this radius.
type Covers = fn(x: i32, y: i32, radius: i32) -> bool;

const SHAPES: [(&str, Covers); 4] = [
    ("circle", |x, y, radius| x * x + y * y <= radius * radius),
    ("square", |x, y, radius| x.abs().max(y.abs()) <= radius),
    ("diamond", |x, y, radius| x.abs() + y.abs() <= radius),
    ("triangle", |x, y, radius| {
        y <= radius && 2 * x.abs() <= y + radius
    }),
];

const README: &str = "# Shapes

Pictures that `ipfs-kit demo` has drawn: four shapes in five colours and three sizes.

| path | content |
|---|---|
| [pictures](pictures) | one PNG file for each shape, colour and size |
| [shapes.csv](shapes.csv) | one row for each picture, with the number of its coloured pixels |

![A blue circle](pictures/circle-blue-40.png)
";

/// Writes the dataset into `folder`, and returns the number of pictures.
pub(super) fn write(folder: &Path) -> io::Result<usize> {
    fs::create_dir_all(folder.join("pictures"))?;
    let mut table = String::from("file,shape,colour,radius,pixels\n");

    for (shape, covers) in SHAPES {
        for (colour, rgb) in COLOURS {
            for radius in RADII {
                let file = format!("pictures/{shape}-{colour}-{radius}.png");
                let pixels = draw(covers, radius, rgb);
                fs::write(folder.join(&file), png(&pixels)?)?;

                let covered = pixels.iter().filter(|pixel| **pixel == rgb).count();
                let _ = writeln!(table, "{file},{shape},{colour},{radius},{covered}");
            }
        }
    }

    fs::write(folder.join("shapes.csv"), table)?;
    fs::write(folder.join("README.md"), README)?;
    Ok(SHAPES.len() * COLOURS.len() * RADII.len())
}

/// The pixels of a picture, row by row.
fn draw(covers: Covers, radius: i32, rgb: [u8; 3]) -> Vec<[u8; 3]> {
    let pixel = |index: i32| {
        let x = index % SIDE - SIDE / 2;
        let y = index / SIDE - SIDE / 2;
        if covers(x, y, radius) {
            rgb
        } else {
            BACKGROUND
        }
    };
    (0..SIDE * SIDE).map(pixel).collect()
}

fn png(pixels: &[[u8; 3]]) -> io::Result<Vec<u8>> {
    // Eight bits for each of red, green and blue, without interlacing.
    let side = SIDE.to_be_bytes();
    let header = [&side[..], &side, &[8, 2, 0, 0, 0]].concat();

    // Each row begins with its filter: none.
    let mut rows = ZlibEncoder::new(Vec::new(), Compression::default());
    for row in pixels.chunks(SIDE as usize) {
        rows.write_all(&[0])?;
        rows.write_all(row.as_flattened())?;
    }

    let mut file = b"\x89PNG\r\n\x1a\n".to_vec();
    for (name, data) in [
        (b"IHDR", header),
        (b"IDAT", rows.finish()?),
        (b"IEND", Vec::new()),
    ] {
        let chunk = [&name[..], &data].concat();
        let mut checksum = Crc::new();
        checksum.update(&chunk);

        file.extend((data.len() as u32).to_be_bytes());
        file.extend(chunk);
        file.extend(checksum.sum().to_be_bytes());
    }
    Ok(file)
}
