"""The *tally block* of a row group says where each value of each field occurs.

A code for every field of every row would store the lines a second time. The block is coarser in
two ways, and neither affects the number of lines or the types of a field:

* It divides the rows into *slices*, each with one service and one period, and counts a value for
  each slice. Only a *rare* field has the rows of its values, which take about the same space.
* Of a field with very many values, it names the frequent ones, and counts the rest as *omitted*.

A list of fields adds up the slices whose rows all match, and parses the other matching rows.
Filters and counts take the cells of a rare field from the block.

Parsing even a few rows has a fixed cost, which a list would pay for each quiet topic. A small row
group therefore has the rows of all its values, and needs no slices.
"""
