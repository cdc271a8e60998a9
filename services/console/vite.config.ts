import { fileURLToPath } from "node:url";
import { defineConfig } from "vite";

const path = (relative: string) => fileURLToPath(new URL(relative, import.meta.url));

export default defineConfig({
  base: "./",
  resolve: {
    alias: { "@millstream/v1": path("../../client_sdk/typescript/src/gen/millstream/v1") },
    dedupe: ["@bufbuild/protobuf"],
  },
  build: {
    outDir: path("../millstream_server/runtime/web/console_files"),
    emptyOutDir: true,
    assetsInlineLimit: 0,
    modulePreload: { polyfill: false },
    license: { fileName: "console/licenses.txt" },
    cssCodeSplit: false,
    // In kB. Every page needs the libraries, so loading parts of them later would not help.
    chunkSizeWarningLimit: 600,
    // The built files are committed. Fixed names, and a separate file for the libraries, keep the
    // changes small.
    rolldownOptions: {
      // The libraries mark modules with "use client", which matters only to server-side rendering.
      onLog(level, log, report) {
        if (log.code !== "MODULE_LEVEL_DIRECTIVE") report(level, log);
      },
      output: {
        entryFileNames: "console/app.js",
        chunkFileNames: "console/[name].js",
        assetFileNames: "console/app[extname]",
        codeSplitting: { groups: [{ name: "vendor", test: /node_modules/ }] },
      },
    },
  },
});
