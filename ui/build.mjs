// Builds the files in dist/, which the server embeds. With --check, only verifies that they are current.

import { build } from "esbuild";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { basename } from "node:path";
import { gunzipSync, gzipSync } from "node:zlib";

const COMPRESSED_BYTES_MAX = 600_000;

/** Returns the licence texts of all bundled packages. */
function licenses(inputs) {
  const folders = inputs.flatMap((path) => path.match(/.*node_modules\/(?:@[^/]+\/)?[^/]+/) ?? []);
  const texts = [...new Set(folders)].sort().map((folder) => {
    const { name, version, license } = JSON.parse(readFileSync(`${folder}/package.json`));
    const file = readdirSync(folder).find((file) => /^licen[cs]e/i.test(file));
    return `${name} ${version} (${license})\n\n${file ? readFileSync(`${folder}/${file}`) : ""}`;
  });
  return texts.join("\n\n");
}

const { outputFiles, metafile } = await build({
  entryPoints: [
    { in: "src/main.tsx", out: "app" },
    { in: "src/style/index.css", out: "app" },
  ],
  outdir: "dist",
  bundle: true,
  minify: true,
  format: "esm",
  target: "es2023",
  legalComments: "none",
  metafile: true,
  write: false,
});
const files = [
  ...outputFiles.map((file) => [basename(file.path), file.text]),
  ["icon.svg", readFileSync("src/icon.svg", "utf8")],
  ["licenses.txt", licenses(Object.keys(metafile.inputs))],
];

let bytes = 0;
for (const [name, text] of files) {
  const path = `dist/${name}.gz`;
  if (!process.argv.includes("--check")) writeFileSync(path, gzipSync(text, { level: 9 }));
  const compressed = readFileSync(path);
  // Compare the uncompressed content, because zlib versions compress differently.
  if (gunzipSync(compressed).toString() !== text)
    throw new Error(`${path} is out of date; run \`cargo xtask ui\``);
  bytes += compressed.length;
}
console.log(`compressed size: ${bytes} bytes`);
if (bytes > COMPRESSED_BYTES_MAX) throw new Error(`the page exceeds ${COMPRESSED_BYTES_MAX} bytes`);
