# expect: spec.prefixes
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata: {name: by-heat}
spec: {cluster: demo, prefixes: [{name: r0, prefix: p0}, {name: r1, prefix: p1}, {name: r2, prefix: p2}, {name: r3, prefix: p3}, {name: r4, prefix: p4},
  {name: r5, prefix: p5}, {name: r6, prefix: p6}, {name: r7, prefix: p7}, {name: r8, prefix: p8}, {name: r9, prefix: p9},
  {name: r10, prefix: p10}, {name: r11, prefix: p11}, {name: r12, prefix: p12}, {name: r13, prefix: p13}, {name: r14, prefix: p14},
  {name: r15, prefix: p15}, {name: r16, prefix: p16}, {name: r17, prefix: p17}, {name: r18, prefix: p18}, {name: r19, prefix: p19},
  {name: r20, prefix: p20}, {name: r21, prefix: p21}, {name: r22, prefix: p22}, {name: r23, prefix: p23}, {name: r24, prefix: p24},
  {name: r25, prefix: p25}, {name: r26, prefix: p26}, {name: r27, prefix: p27}, {name: r28, prefix: p28}, {name: r29, prefix: p29},
  {name: r30, prefix: p30}, {name: r31, prefix: p31}, {name: r32, prefix: p32}, {name: r33, prefix: p33}, {name: r34, prefix: p34},
  {name: r35, prefix: p35}, {name: r36, prefix: p36}, {name: r37, prefix: p37}, {name: r38, prefix: p38}, {name: r39, prefix: p39},
  {name: r40, prefix: p40}, {name: r41, prefix: p41}, {name: r42, prefix: p42}, {name: r43, prefix: p43}, {name: r44, prefix: p44},
  {name: r45, prefix: p45}, {name: r46, prefix: p46}, {name: r47, prefix: p47}, {name: r48, prefix: p48}, {name: r49, prefix: p49},
  {name: r50, prefix: p50}, {name: r51, prefix: p51}, {name: r52, prefix: p52}, {name: r53, prefix: p53}, {name: r54, prefix: p54},
  {name: r55, prefix: p55}, {name: r56, prefix: p56}, {name: r57, prefix: p57}, {name: r58, prefix: p58}, {name: r59, prefix: p59},
  {name: r60, prefix: p60}, {name: r61, prefix: p61}, {name: r62, prefix: p62}, {name: r63, prefix: p63}, {name: r64, prefix: p64}]}
