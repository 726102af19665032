/** esbuild bundles the style sheets that main.tsx imports. They export nothing. */
declare module '*.css' {}
