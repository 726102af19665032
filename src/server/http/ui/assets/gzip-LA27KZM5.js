import{a}from"./chunk-GRFS7XHG.js";import"./chunk-OOJM4CTU.js";export{a as gunzip};
